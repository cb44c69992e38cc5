"""The rules by which claims change a node's view of the members.

A wrong claim about this node is refuted. A claim about another is kept and gossiped if it is larger than the stored
record (see `state`). These cases need care:

- A larger claim with the same state is still stored, or a late ALIVE could undo a death.
- A stale ALIVE is answered with the accusation, to its sender and to the node itself. Otherwise live nodes stay dead in
  some views after a cluster restart.
- A stale accusation is answered with its refutation, or a view that missed the refutation declares a live node dead. A
  DEAD is answered at once, and a SUSPECT in the ACK of the PING that carried it.
- An accusation against an unknown node is gossiped once, and kept until the node is known.

A claim of our own name at another address means two processes with one name. The higher (generation, address) keeps it,
and the other falls silent. Tables received over TCP may be old, so their DEAD counts as SUSPECT, which the node can
still refute. A stored (generation, incarnation) never decreases, and only a node itself raises its incarnation.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import Final

import attrs

from dynacache.config.membership import MembershipConfig
from dynacache.core.cluster.swim.awareness import LocalHealth
from dynacache.core.cluster.swim.budget import Budget
from dynacache.core.cluster.swim.effects import NoteKind
from dynacache.core.cluster.swim.messages import encode_claim
from dynacache.core.cluster.swim.outbox import DatagramOutbox
from dynacache.core.cluster.swim.roster import Roster
from dynacache.core.cluster.swim.state import GENERATION_LIMIT, INCARNATION_LIMIT, Address, Claim, Liveness, Member
from dynacache.core.cluster.swim.suspicion import SuspicionTable


@attrs.define
class Evidence:
    """Applies claims to the roster. `on_live` is called with the id of each member that becomes live."""

    _config: MembershipConfig
    _roster: Roster
    _outbox: DatagramOutbox
    _health: LocalHealth
    _on_live: Callable[[str], None]
    suspicions: SuspicionTable
    hold_verdicts_until_s: float = -math.inf
    outdated: dict[str, None] = attrs.field(factory=dict)
    """Members against which the current datagram has a stale suspicion."""
    _pending: dict[str, Claim] = attrs.field(factory=dict)
    _answers: Budget = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._answers = Budget(self._config.answers_limit, self._config.gossip_interval_s)

    @property
    def pending_count(self) -> int:
        """The number of stored accusations against unknown members."""
        return len(self._pending)

    def take_all(self, messages: Sequence[object], origin: Address) -> None:
        """Apply the claims in a datagram from `origin`, in order."""
        self.outdated.clear()
        get = self._roster.get
        has_accused = self.suspicions.has_accused
        for claim in messages:
            if type(claim) is not Claim:
                continue
            member = claim.member
            # The common case is a known claim from a known accuser. Records are interned, so identity is enough.
            if member is get(member.node_id) and (
                member.state is not Liveness.SUSPECT or has_accused(member.node_id, claim.source)
            ):
                continue
            self.take(claim, origin)

    def take(self, claim: Claim, origin: Address | None) -> None:
        """Apply one claim."""
        member = claim.member
        known = self._roster.get(member.node_id)
        if member.node_id == self._roster.own.node_id:
            self._about_self(member, origin)
            return
        if known is None:
            self._about_unknown(claim, origin)
            return
        key = member.order_key
        known_key = known.order_key
        if key > known_key:
            self._adopt(claim, known)
        elif member.state is Liveness.SUSPECT and key == known_key:
            self._confirm(known, claim.source)
        elif member.state is Liveness.ALIVE:
            if known.state in _ACCUSED:
                self._answer(known, known.address, origin)
        elif known.state is Liveness.ALIVE and origin is not None:
            if member.state is Liveness.SUSPECT:
                self.outdated[member.node_id] = None
            elif member.state is Liveness.DEAD:
                self._answer(known, origin)

    def take_from_table(self, claim: Claim, sender_id: str) -> None:
        """Apply a claim from a member table that `sender_id` sent over TCP."""
        member = claim.member
        if member.node_id != self._roster.own.node_id:
            known = self._roster.get(member.node_id)
            if member.state is Liveness.DEAD and (known is None or known.state is not Liveness.DEAD):
                claim = Claim(member.in_state(Liveness.SUSPECT), sender_id)
            if known is None and claim.member.state is Liveness.SUSPECT:
                self._insert(claim, None)
                return
        self.take(claim, None)

    def accuse(self, member: Member) -> None:
        """Suspect a member after a failed probe. `member` is its record from when the probe began."""
        self.take(Claim(member.in_state(Liveness.SUSPECT), self._roster.own.node_id), None)

    def accusation_against(self, node_id: str) -> bytes | None:
        """Return the encoded claim against a member that is not ALIVE, or None."""
        member = self._roster.get(node_id)
        if member is None or member.state is Liveness.ALIVE:
            return None
        return encode_claim(member, self.source_of(member))

    def corrections(self, room_bytes: int) -> list[bytes]:
        """Return as many encoded refutations of the current datagram's stale suspicions as fit."""
        chosen: list[bytes] = []
        for node_id in self.outdated:
            member = self._roster.get(node_id)
            if member is None or member.state is not Liveness.ALIVE:
                continue
            encoded = encode_claim(member, node_id)
            room_bytes -= len(encoded)
            if room_bytes < 0 or len(chosen) >= _CORRECTIONS_LIMIT:
                break
            chosen.append(encoded)
        self._outbox.counters.corrections += len(chosen)
        return chosen

    def source_of(self, member: Member) -> str:
        """Return the source of a member's state: itself if ALIVE or LEFT, otherwise an accuser, preferably us."""
        if member.state is Liveness.ALIVE or member.state is Liveness.LEFT:
            return member.node_id
        own_id = self._roster.own.node_id
        return self.suspicions.source_of(member.node_id, own_id) or own_id

    def raise_own(self, above: Member | None = None, *, state: Liveness | None = None, stopped: bool = False) -> Member:
        """Gossip and return a new record of this node that beats the current one and `above`."""
        own = self._roster.own if state is None else self._roster.own.in_state(state, stopped=stopped)
        before = self._roster.own
        generation, incarnation = max(own.version, above.version) if above is not None else own.version
        if generation > own.generation or incarnation + 1 >= INCARNATION_LIMIT:
            generation = min(generation + 1, GENERATION_LIMIT - 1)
            incarnation = 0
        else:
            incarnation += 1
        raised = attrs.evolve(own, generation=generation, incarnation=incarnation)
        if raised.order_key <= before.order_key:
            return before
        self._roster.put(raised, self._outbox.now_s)
        self._outbox.spread(raised, raised.node_id)
        if (raised.generation, raised.state) != (before.generation, before.state):
            self._outbox.member_changed(raised, before.state)
        return raised

    def expire_suspicions(self) -> list[str]:
        """Declare members DEAD whose suspicion has expired, and return those due for a last call."""
        now_s = self._outbox.now_s
        if now_s < self.hold_verdicts_until_s:
            return []
        called, expired = self.suspicions.due(now_s)
        for node_id in expired:
            member = self._roster.get(node_id)
            assert member is not None
            assert member.state is Liveness.SUSPECT
            self._outbox.counters.deaths_declared += 1
            self._adopt(Claim(member.in_state(Liveness.DEAD), self._roster.own.node_id), member)
        return called

    def next_deadline_s(self) -> float:
        """Return when `expire_suspicions` has work."""
        due_s = self.suspicions.next_deadline_s()
        return max(self.hold_verdicts_until_s, due_s)

    def _adopt(self, claim: Claim, known: Member | None) -> None:
        member = claim.member
        self._roster.put(member, self._outbox.now_s)
        if member.state is Liveness.SUSPECT:
            self._outbox.counters.suspicions += 1
            self.suspicions.start(member.node_id, claim.source, self._outbox.now_s, self._roster.live_count)
        else:
            self.suspicions.cancel(member.node_id)
        self._outbox.spread(member, claim.source)
        if known is None or not known.is_live:
            if member.is_live:
                self._on_live(member.node_id)
        elif known.address != member.address and member.state is Liveness.ALIVE:
            self._answer(member, known.address)
        if known is None or member.state is not known.state or member.without_incarnation != known.without_incarnation:
            self._outbox.member_changed(member, None if known is None else known.state)

    def _confirm(self, known: Member, source: str) -> None:
        if self.suspicions.confirm(known.node_id, source):
            self._outbox.counters.confirmations += 1
            self._outbox.spread(known, source)

    def _answer(self, truth: Member, *addresses: Address | None) -> None:
        """Send our record directly to these addresses, within the rate limit."""
        if not self._answers.spend(self._outbox.now_s):
            self._outbox.counters.stale_claims_unanswered += 1
            return
        self._outbox.counters.stale_claims_answered += 1
        encoded = encode_claim(truth, self.source_of(truth))
        for address in dict.fromkeys(addresses):
            if address is not None:
                self._outbox.send(address, [encoded])

    def _about_unknown(self, claim: Claim, origin: Address | None) -> None:
        if claim.member.state in _ACCUSED:
            self._keep_pending(claim)
            return
        self._insert(claim, origin)

    def _insert(self, claim: Claim, origin: Address | None) -> None:
        node_id = claim.member.node_id
        if self._roster.is_full:
            self._outbox.counters.members_refused += 1
            self._outbox.note(NoteKind.MEMBERS_LIMIT_REACHED, node_id)
            return
        self._adopt(claim, None)
        accusation = self._pending.pop(node_id, None)
        if accusation is not None and accusation.member.order_key > claim.member.order_key:
            self._adopt(accusation, claim.member)
            self._answer(accusation.member, accusation.member.address, origin)

    def _keep_pending(self, claim: Claim) -> None:
        node_id = claim.member.node_id
        held = self._pending.get(node_id)
        if held is not None and held.member.order_key >= claim.member.order_key:
            return
        if held is None and len(self._pending) >= self._config.pending_limit:
            del self._pending[next(iter(self._pending))]
            self._outbox.counters.accusations_pending_dropped += 1
        self._pending[node_id] = claim
        self._outbox.spread(claim.member, claim.source, once=True)

    def _about_self(self, member: Member, origin: Address | None) -> None:
        own = self._roster.own
        if member.address != own.address and member.is_live:
            self._about_namesake(member, origin)
        elif member.version < own.version:
            if member.state is not Liveness.ALIVE:
                self._answer(own, origin)
        elif member.order_key > own.order_key:
            self._refute(member)

    def _about_namesake(self, namesake: Member, origin: Address | None) -> None:
        own = self._roster.own
        if (namesake.generation, *namesake.address) > (own.generation, *own.address):
            self._outbox.lose_name(namesake)
            return
        if namesake.version >= own.version:
            self.raise_own(namesake)
        self._answer(self._roster.own, origin, namesake.address)

    def _refute(self, accusation: Member) -> None:
        self.raise_own(accusation)
        self._outbox.counters.refutations += 1
        if accusation.state in _ACCUSED:
            self._health.adjust(1)
        self._outbox.note(NoteKind.REFUTED, accusation.node_id, accusation.state.name)


_ACCUSED: Final = (Liveness.SUSPECT, Liveness.DEAD)
_CORRECTIONS_LIMIT: Final = 8
"""The most refutations in one ACK. The rest wait for a later ping, or for the DEAD claim."""
