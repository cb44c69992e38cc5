"""Bootstrap: how a starting node finds its cluster, or founds it with others.

The runtime drives this state machine before the node exists. ``tick`` returns the addresses to ask. The outcome is
``Founded``, ``Joined`` or ``Failed``. Afterwards it keeps answering, and asks one member every two seconds, because a
founder that restarted without seeds knows no other node.

An existing bootstrap record always wins. No process signs a new one before all its seeds and all known candidates have
answered, so a restarted founder does not found a second cluster (see ``founding``). With more candidates than founders,
give each all addresses as seeds. Otherwise a founder that restarts without seeds could found a new cluster with a
newcomer before a member reaches it.

While all founders are down, members call them often, and a sole founder listens briefly for that call. If it comes too
late, one side gives up its cluster: a sole founder that is still alone, and otherwise the members (``split``).

A process whose name is registered at another address asks that address first, and fails if the name is in use there. A
node with a data directory returns to the cluster that it remembers (``resume``).
"""

from collections import deque
from collections.abc import Hashable, Iterator
from contextlib import suppress

import attrs

from dynacache.common import features
from dynacache.common.parsing import format_address
from dynacache.common.placement.checks import WireValueError, integer
from dynacache.common.placement.partitions import partition_count_for, partition_shift
from dynacache.common.placement.table import MAX_REPLICATION_FACTOR, NOT_IN_RING, MemberState, MemberTable
from dynacache.core.cluster.bootstrap.founding import Founding
from dynacache.core.cluster.bootstrap.messages import (
    REASON_LIMIT_CHARACTERS,
    TOO_OLD,
    Asking,
    BootstrapMessage,
    Known,
    Numbers,
    Refused,
    Standing,
    decode,
    encode,
    is_too_old,
)
from dynacache.core.cluster.bootstrap.outcome import BootstrapOutcome, Failed, Founded, Joined, outcome_of
from dynacache.core.cluster.bootstrap.pacing import ASK_INTERVAL_S, Pacing
from dynacache.core.cluster.bootstrap.split import Split
from dynacache.core.events import Address
from dynacache.core.placement.bootstrap_record import MAX_FOUNDERS, BootstrapRecord, Candidate
from dynacache.core.placement.zone_names import misspelling, new_zone_refusal
from dynacache.errors import (
    AddressInUse,
    ClusterMismatch,
    DynacacheError,
    InvalidOption,
    NoSeedNorFounders,
    SeedsUnreachable,
    StartupError,
)
from dynacache.types import NodeId

ANNOUNCE_INTERVAL_S = 2.0
"""After bootstrap, one member is asked per interval, whatever the cluster size."""
REJOIN_WAIT_S = 0.5
"""Time for the members of a restarted sole founder to call it twice, at ``ASK_INTERVAL_S``."""
NO_CLUSTER = (
    "no cluster to start or join: pass --founders 1 for a single node, --founders N to create a cluster of N nodes,"
    " or --seed with the address of another node to join its cluster"
)
_UNRELATED_LIMIT = 64
_STAYING = frozenset({MemberState.JOINING, MemberState.SETTLING, MemberState.NORMAL})


@attrs.frozen
class AskState:
    """Send ``message`` to ``address``, and report the reply or its absence."""

    address: Address
    message: dict[str, object]
    is_anonymous: bool = False
    """Leave the cluster id out of the handshake, as a starting node does, so that another cluster answers too."""


@attrs.define(kw_only=True)
class Bootstrap:
    """One process's way into a cluster. If ``founders`` is None, it only joins.

    Raises ``WireValueError`` for a parameter out of range. The outcome may be known from the start.
    """

    node_id: NodeId
    incarnation: int  # u64, new at every start
    host: str
    port: int
    zone: str = ""
    weight: int = 1
    founders: int | None = None
    seeds: tuple[Address, ...] = ()
    _partition_count: int | None = None
    replication_factor: int = 3
    expected_cluster_id: bytes | None = None  # if set, it founds nothing and joins only this cluster
    join_timeout_s: float = 10.0
    founding_refusal: DynacacheError | None = None  # the node may join a cluster, but fails with this before founding
    rejoin_wait_s: float = 0.0  # how long a sole founder without seeds listens for former members
    is_durable: bool = False  # it has a data directory, which only an operator may discard
    supported_version: int = features.NEWEST_VERSION
    outcome: BootstrapOutcome | None = attrs.field(default=None, init=False)
    next_cluster: Known | None = attrs.field(default=None, init=False)
    """The cluster that this node must change to. The runtime discards its node and calls ``rejoin``."""
    wants_to_join: bool = attrs.field(default=False, init=False)
    """It was in the ring of the cluster that it gave up, so it joins the new ring."""
    cluster_version: int = attrs.field(default=features.OLDEST_VERSION, init=False)
    """The cluster's protocol version. A node learns it here, so that it never serves with an older one."""
    doubtful_members: list[Address] = attrs.field(factory=list, init=False)
    """The other members, if the data directory was last used in a cluster that was too old for this release."""
    split: Split = attrs.field(factory=Split, init=False)
    _listens_until_s: float | None = attrs.field(default=None, init=False)
    _unrelated: deque[bytes] = attrs.field(factory=lambda: deque(maxlen=_UNRELATED_LIMIT), init=False)
    _name_check: tuple[Address, Known] | None = attrs.field(default=None, init=False)
    """The address that may be using this node's name, and the cluster to join if it is not."""
    _me: Candidate = attrs.field(init=False)
    _founding: Founding | None = attrs.field(default=None, init=False)
    _connected: frozenset[NodeId] = attrs.field(default=frozenset(), init=False)
    _pacing: Pacing = attrs.field(factory=Pacing, init=False)
    _answered_seeds: set[Address] = attrs.field(factory=set, init=False)
    _reasons: dict[Address, str] = attrs.field(factory=dict, init=False)
    _note: str = attrs.field(default="", init=False)
    _deadline_s: float | None = attrs.field(default=None, init=False)
    _announce_at: float | None = attrs.field(default=None, init=False)
    _call_founder_at: float = attrs.field(default=float("-inf"), init=False)
    _founder_calls: int = attrs.field(default=0, init=False)
    _announced: NodeId = attrs.field(default="", init=False)
    is_resumed: bool = attrs.field(default=False, init=False)
    _seeds_announced: int = attrs.field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        place = (self.host, self.port, self.zone, self.weight)
        self._me = Candidate.from_wire([self.node_id, self.incarnation, *place])
        partition_shift(self.partition_count)
        integer(self.replication_factor, "replication factor", 1, MAX_REPLICATION_FACTOR)
        self.seeds = tuple(seed for seed in dict.fromkeys(self.seeds) if seed != (self.host, self.port))
        if self.founders is None:
            if not self.seeds:
                self._fail(NoSeedNorFounders(NO_CLUSTER))
            return
        integer(self.founders, "founders", 1, MAX_FOUNDERS)
        if self.expected_cluster_id is None:
            numbers = Numbers(self.founders, self.partition_count, self.replication_factor)
            self._founding = Founding(self._me, numbers, self.supported_version)
            if self.founders == 1 and not self.seeds and self.rejoin_wait_s:
                self._listens_until_s = float("inf")  # until the first tick
            else:
                self._advance()

    # Called by the runtime

    @property
    def partition_count(self) -> int:
        """The partition count if this process founds the cluster. An existing cluster keeps its own."""
        return partition_count_for(self.founders or 1) if self._partition_count is None else self._partition_count

    @property
    def cluster_id(self) -> bytes:
        """The cluster id for handshakes; empty while it is unknown."""
        if isinstance(self.outcome, Founded | Joined):
            return self.outcome.record.cluster_id
        return self.expected_cluster_id or b""

    @property
    def is_listening(self) -> bool:
        """Whether this sole founder is still waiting for former members to call."""
        return self._listens_until_s is not None

    @property
    def is_checking_name(self) -> bool:
        """Whether it is only waiting to learn if another address still uses its name."""
        return self._name_check is not None

    def tick(self, now_s: float) -> list[AskState]:
        """Return the requests to send. Call it after each message and at ``next_deadline``, also after bootstrap."""
        if self._deadline_s is None:
            self._deadline_s = now_s + self.join_timeout_s
        if self._listens_until_s is not None:
            self._listens_until_s = min(self._listens_until_s, now_s + self.rejoin_wait_s)
            if now_s >= self._listens_until_s:
                self._listens_until_s = None
                self._advance()
        if self.outcome is None and self.founders is None and now_s >= self._deadline_s:
            self._fail(SeedsUnreachable(f"could not join a cluster through any seed: {self._seed_reasons()}"))
        if isinstance(self.outcome, Failed):
            return []
        if self.outcome is not None:
            self.split.forget(now_s, self.outcome.table, self._connected)
            return [*self._announce(now_s, self.outcome.table), *self._call_founder(now_s)]
        due = self._pacing.due(now_s, self._news(), self._awaited())
        if not due:
            return []
        message = self._state()
        return [AskState(address, message) for address in due]

    def next_deadline(self) -> float:
        """Return when ``tick`` is due; minus infinity before the first tick."""
        if self._deadline_s is None:
            return float("-inf")
        if isinstance(self.outcome, Failed):
            return float("inf")
        if self.outcome is not None:
            return float("-inf") if self._announce_at is None else min(self._announce_at, self._call_founder_at)
        if self._listens_until_s is not None:
            return self._listens_until_s
        join_deadline = self._deadline_s if self.founders is None else float("inf")
        return min(join_deadline, self._pacing.next_deadline())

    def handle_request(self, now_s: float, message: object) -> dict[str, object]:
        """Return the reply to another node's request. Malformed requests get one too."""
        try:
            decoded = decode(message)
        except WireValueError as error:
            return encode(Refused(str(error)[:REASON_LIMIT_CHARACTERS]))
        if self.is_listening:
            return encode(Refused("it is starting"))
        if not self._is_too_old_to_join(decoded):
            self._receive(now_s, None, decoded)
        if isinstance(decoded, Standing):
            self._spare_request_to(decoded.node_id)
        return self._state()

    def handle_reply(self, now_s: float, address: Address, message: object) -> None:
        """Handle the reply to a request from ``tick``. A malformed reply counts as none."""
        try:
            decoded = decode(message)
        except WireValueError as error:
            self.handle_unreachable(now_s, address, f"answered with a malformed message: {error}")
            return
        if isinstance(decoded, Refused):
            self.handle_unreachable(now_s, address, f"refused: {decoded.reason}")
            return
        if self._is_too_old_to_join(decoded):
            self.handle_unreachable(now_s, address, TOO_OLD)
            return
        self._pacing.finished(now_s, address)
        self._reasons.pop(address, None)
        if address in self.seeds:
            self._answered_seeds.add(address)
        self._receive(now_s, address, decoded)

    def handle_unreachable(self, now_s: float, address: Address, reason: str) -> None:
        """Record why a request from ``tick`` got no reply."""
        self._pacing.finished(now_s, address)
        if self.outcome is None and address in self.seeds:
            self._reasons[address] = reason
        self._check_name(address, None)

    def set_table(self, table: MemberTable) -> None:
        """Update the member table that replies carry. Has no effect before bootstrap has finished."""
        if isinstance(self.outcome, Founded | Joined):
            self.outcome = attrs.evolve(self.outcome, table=self.outcome.table.merge(table))

    def set_connected(self, node_ids: frozenset[NodeId]) -> None:
        """Set the members with an open link. They know the cluster and need not be asked."""
        self._connected = node_ids

    def waiting(self) -> str:
        """Describe what bootstrap is waiting for; empty once there is an outcome."""
        if self.outcome is not None:
            return ""
        if self.is_listening:
            return "waiting for members of a former cluster"
        if self._name_check is not None:
            return f"checking whether {_shown(self._name_check[0])} still uses the name {self.node_id}"
        if self._founding is None:
            return f"waiting for a cluster: {self._seed_reasons()}"
        return f"{self._waiting_founder(self._founding)}{self._note}"

    # A restart with a data directory

    def resume(self, known: Known) -> None:
        """Return to a remembered cluster. Call it before the first tick.

        At a new address the directory may be a copy, so the old address is asked first.
        """
        self._founding = self._listens_until_s = self.outcome = None
        self.is_resumed = True
        if is_too_old(known):
            others = [each for each in known.table.entries.values() if each.node_id != self.node_id]
            self.doubtful_members = [(each.host, each.port) for each in others if each.state not in NOT_IN_RING]
        self._claim_name(known)

    def table_in(self, message: object) -> object:
        """Return the member table, in its wire form, that a member has announced to this resumed node, or None."""
        with suppress(WireValueError):
            known = decode(message) if self.is_resumed else None
            if isinstance(known, Known) and known.record.cluster_id == self.cluster_id:
                return known.table.to_wire()
        return None

    def _announce_to_seeds(self, table: MemberTable) -> Iterator[AskState]:
        """Members may have restarted at other addresses. The seeds learn this node's, and then connect to it."""
        self._seeds_announced += 1
        seed = self.seeds[self._seeds_announced % len(self.seeds)]
        if all(seed != (entry.host, entry.port) for entry in table.entries.values()):
            yield AskState(seed, self._state())

    # Founders that restarted without their data

    def may_rejoin(self, cluster_id: bytes) -> bool:
        """Return whether another cluster could be the one that this node founded before a restart."""
        is_alone = self.is_listening or (isinstance(self.outcome, Founded) and len(self.outcome.table.entries) == 1)
        return is_alone and cluster_id not in (b"", self.cluster_id, *self._unrelated)

    def handle_foreign_request(self, cluster_id: bytes, message: object) -> None:
        """Handle a bootstrap message from an authenticated member of another cluster."""
        try:
            known = decode(message)
        except WireValueError:
            return
        if isinstance(known, Known) and self.may_rejoin(cluster_id):
            self._return_to(cluster_id, known)

    def _return_to(self, cluster_id: bytes, known: Known) -> None:
        """Go back to a cluster if this node was its sole founder."""
        if [name for name, _ in known.record.founders] != [self.node_id] or not self._is_owner_in(known.table):
            self._unrelated.append(cluster_id)
        elif self.is_listening:
            self._listens_until_s = None
            self._join(known)
        else:
            self.next_cluster = known

    def handle_foreign_table(self, cluster_id: bytes, table: object) -> None:
        """Handle the table that opens another cluster's link. Only owners are sent a bootstrap message."""
        with suppress(WireValueError):
            if not self._is_owner_in(MemberTable.from_wire(table)):
                self._unrelated.append(cluster_id)

    def rejoin(self) -> None:
        """Replace the outcome by one in ``next_cluster``, as a new incarnation."""
        known = self.next_cluster
        self.next_cluster = None
        assert known is not None
        assert isinstance(self.outcome, Founded | Joined)
        own = self.outcome.table.entries[self.node_id]
        self.wants_to_join, self.split, self._connected = own.state in _STAYING, Split(), frozenset()
        self._call_founder_at = float("-inf")
        self.cluster_version = max(known.version, features.OLDEST_VERSION)
        self.outcome = outcome_of(known.record, known.table, attrs.evolve(self._me, incarnation=own.generation + 1))

    def why_replaced(self) -> str | None:
        """Return the cause and the remedy if a new cluster has replaced this node's, so that it must not serve."""
        if (successor := self.split.successor) is None or self.next_cluster is not None:
            return None
        steps = ["delete its data directory"] * self.is_durable
        steps += ["set cluster.cluster_id to that id"] * (self.expected_cluster_id is not None)
        steps.append("start it again with --seed and --join")
        return (
            f"the founders restarted without their data and formed the new cluster {successor.hex()};"
            f" to join that one, stop this node, {', '.join(steps)}; to keep this node's data instead, stop the"
            f" founders, delete their data directories, start them with --seed {_shown((self.host, self.port))}"
        )

    def _meet(self, now_s: float, other: Known) -> None:
        """Handle the state of a node that may belong to another cluster."""
        assert isinstance(self.outcome, Founded | Joined)
        cluster_id = other.record.cluster_id
        if cluster_id == self.cluster_id:
            return
        if self.may_rejoin(cluster_id):
            self._return_to(cluster_id, other)
        is_replaced = self.split.meet(now_s, Known(self.node_id, self.outcome.record, self.outcome.table), other)
        if is_replaced and not self.is_durable and self.expected_cluster_id is None and not self._holder_in(other):
            self.next_cluster = other

    def _is_owner_in(self, table: MemberTable) -> bool:
        entry = table.entries.get(self.node_id)
        return (
            entry is not None and entry.state not in NOT_IN_RING and (entry.host, entry.port) == (self.host, self.port)
        )

    def _call_founder(self, now_s: float) -> Iterator[AskState]:
        """While all founders are down, call them often enough to reach one before they create another cluster."""
        assert isinstance(self.outcome, Founded | Joined)
        if now_s < self._call_founder_at:
            return
        names = [name for name, _ in self.outcome.record.founders]
        entries = self.outcome.table.entries
        if self.node_id in names:
            self._call_founder_at = float("inf")
            return
        self._call_founder_at = now_s + (ANNOUNCE_INTERVAL_S if self.split.successor else ASK_INTERVAL_S)
        owners = [entries[name] for name in names if name in entries and entries[name].state not in NOT_IN_RING]
        if owners and self._connected.isdisjoint(names):
            self._founder_calls += 1
            entry = owners[self._founder_calls % len(owners)]
            # A sole founder that is listening takes only calls that name a cluster (``rejoin``).
            yield AskState((entry.host, entry.port), self._state(), is_anonymous=len(names) > 1)

    # Receiving

    def _is_too_old_to_join(self, message: BootstrapMessage) -> bool:
        """This is not final: a node of 0.13.0 also reports version 1 while it loads its data directory."""
        return self.outcome is None and self._name_check is None and is_too_old(message)

    def _receive(self, now_s: float, address: Address | None, message: BootstrapMessage) -> None:
        if self.outcome is not None:
            if isinstance(message, Known) and not isinstance(self.outcome, Failed):
                self._meet(now_s, message)
        elif self._name_check is not None:
            self._check_name(address, message)
        elif isinstance(message, Known):
            self._adopt(address, message)
        elif isinstance(message, Standing):
            if self._founding is None:
                if address in self.seeds:  # a cluster is being founded there, so keep waiting
                    self._deadline_s = now_s + self.join_timeout_s
            elif message.numbers != self._founding.numbers:
                self._differ(address, message, self._founding.numbers)
            else:
                self._founding.absorb(message)
                self._advance()
        elif address is not None:
            self._reasons[address] = "answered, but is neither in a cluster nor a founder"
            self._advance()

    def _advance(self) -> None:
        founding = self._founding
        if founding is None or self.outcome is not None:
            return
        founding.advance(may_promise=self._answered_seeds.issuperset(self.seeds))
        if founding.name_taken_by is not None:
            rival = founding.name_taken_by
            self._fail(
                StartupError(f"the name {rival.node_id} is taken by a node at {_shown((rival.host, rival.port))}")
            )
        elif founding.standing().promise is not None and (refusal := self._refusal_to_found(founding)):
            self._fail(refusal)  # the promise is never sent, so no other founder can decide
        elif founding.decided is not None:
            numbers = (self.partition_count, self.replication_factor)
            record = BootstrapRecord.of_candidates(founding.decided, *numbers)
            self.cluster_version = founding.common_version
            self._settle(record, record.first_table(founding.decided))

    def _refusal_to_found(self, founding: Founding) -> DynacacheError | None:
        reason = misspelling(self.zone, [other.zone for other in founding.others])
        return InvalidOption(reason) if reason else self.founding_refusal

    def _adopt(self, address: Address | None, known: Known) -> None:
        expected = self.expected_cluster_id
        if expected is not None and known.record.cluster_id != expected:
            if address is not None:
                found = known.record.cluster_id.hex()
                self._fail(ClusterMismatch(f"{_shown(address)} belongs to cluster {found}, expected {expected.hex()}"))
        elif address is not None or self.node_id in known.table.entries:
            # A cluster that calls first is ours only if its table lists us.
            self._claim_name(known)

    def _holder_in(self, known: Known) -> Address | None:
        """Return the other address at which a cluster knows this node's name."""
        entry = known.table.entries.get(self.node_id)
        return None if entry is None or (entry.host, entry.port) == (self.host, self.port) else (entry.host, entry.port)

    def _claim_name(self, known: Known) -> None:
        if (holder := self._holder_in(known)) is None:
            self._join(known)
        else:
            self._name_check = holder, known
            self._pacing = Pacing()
            self._deadline_s = float("inf")

    def _check_name(self, address: Address | None, reply: BootstrapMessage | None) -> None:
        """Fail if the name's registered address answers under that name; otherwise this is a restart elsewhere."""
        if self._name_check is None or address != self._name_check[0]:
            return
        (holder, known), self._name_check = self._name_check, None
        if isinstance(reply, Known) and (reply.node_id, reply.record) == (self.node_id, known.record):
            text = f"the name {self.node_id} is in use by a running node at {_shown(holder)}"
            remedy = "this data directory is a copy of that node's" if self.is_resumed else "choose another name"
            self._fail(AddressInUse(f"{text}; {remedy}; to replace that node, stop it first"))
        else:
            self._join(known)

    def _differ(self, address: Address | None, other: Standing, mine: Numbers) -> None:
        text = f"{other.node_id} was started with {attrs.asdict(other.numbers)}, this node with {attrs.asdict(mine)}"
        if address in self.seeds:
            self._fail(StartupError(text))
        else:
            self._note = f"; not counted: {text}"

    def _join(self, known: Known) -> None:
        self.cluster_version = max(known.version, features.OLDEST_VERSION)
        self._settle(known.record, known.table)

    def _settle(self, record: BootstrapRecord, table: MemberTable) -> None:
        if reason := new_zone_refusal(table, self.node_id, self.zone):
            self._fail(InvalidOption(reason))
        else:
            self.outcome = outcome_of(record, table, self._me if self._founding is None else self._founding.me)

    def _fail(self, error: DynacacheError) -> None:
        self.outcome = Failed(error)

    # Sending

    def _state(self) -> dict[str, object]:
        if isinstance(self.outcome, Failed):
            return encode(Refused(str(self.outcome.error)[:REASON_LIMIT_CHARACTERS]))
        if self.outcome is not None:
            return encode(Known(self.node_id, self.outcome.record, self.outcome.table, self.cluster_version))
        return encode(Asking(self.node_id) if self._founding is None else self._founding.standing())

    def _news(self) -> dict[Address, Hashable]:
        """Return the addresses to ask. There is news for one when this founder takes a step, or that one restarts."""
        if self._name_check is not None:
            return {self._name_check[0]: 0}
        if self._founding is None:
            return dict.fromkeys(self.seeds, 0)
        steps = self._founding.steps
        news: dict[Address, Hashable] = dict.fromkeys(self.seeds, steps)
        news |= {other.address: (steps, other.incarnation) for other in self._founding.others}
        news.pop(self._me.address, None)
        return news

    def _awaited(self) -> set[Address]:
        """Return the addresses whose answer the next step needs."""
        candidates = () if self._founding is None else self._founding.awaited
        return {candidate.address for candidate in candidates} | (set(self.seeds) - self._answered_seeds)

    def _spare_request_to(self, node_id: NodeId) -> None:
        """A founder that has just called gets this one's state in the reply."""
        if self._founding is None or (caller := self._founding.heard(node_id)) is None:
            return
        if caller.address in self._answered_seeds or caller.address not in self.seeds:
            self._pacing.answered(caller.address, (self._founding.steps, caller.incarnation))

    def _announce(self, now_s: float, table: MemberTable) -> Iterator[AskState]:
        """Call the next member in turn, so that one that restarted without seeds finds its cluster."""
        if self._announce_at is None:
            self._announce_at = now_s + ANNOUNCE_INTERVAL_S
        if now_s < self._announce_at:
            return
        self._announce_at = now_s + ANNOUNCE_INTERVAL_S
        members = [
            entry
            for entry in table.entries.values()
            if entry.state not in NOT_IN_RING and entry.node_id not in self._connected and entry.node_id != self.node_id
        ]
        following = next(
            (entry for entry in members if entry.node_id > self._announced), members[0] if members else None
        )
        if following is not None:
            self._announced = following.node_id
            yield AskState((following.host, following.port), self._state(), is_anonymous=True)
            if self.is_resumed and self.seeds:
                yield from self._announce_to_seeds(table)

    # Status messages

    def _seed_reasons(self) -> str:
        return "; ".join(f"{_shown(seed)} {self._reasons.get(seed, 'has not answered')}" for seed in self.seeds)

    def _waiting_founder(self, founding: Founding) -> str:
        if TOO_OLD in self._reasons.values():
            return f"waiting for a cluster: {self._seed_reasons()}"
        zones = [candidate.zone for candidate in founding.candidates]
        for other in founding.others:
            if reason := misspelling(other.zone, zones):
                return f"waiting for {other.node_id} to correct its {reason}"
        silent = [_shown(seed) for seed in self.seeds if seed not in self._answered_seeds]
        if silent:
            return f"waiting for all seeds to answer; no answer from: {', '.join(silent)}"
        unheard = [f"{other.node_id} at {_shown((other.host, other.port))}" for other in founding.unheard]
        if unheard:
            return f"waiting for all founders to answer; no answer from: {', '.join(unheard)}"
        if founding.round is None:
            names = ", ".join(candidate.node_id for candidate in founding.candidates)
            return f"waiting for founders: {len(founding.candidates)} of {founding.numbers.founders} found ({names})"
        return f"waiting for agreement from {', '.join(founding.unpromised) or 'the last founders'}"


def _shown(address: Address) -> str:
    return format_address(*address)
