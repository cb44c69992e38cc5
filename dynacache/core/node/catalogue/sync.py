"""Replicates the catalogue: changes are pushed at once, and whatever a push missed is pulled.

A node pulls from a peer when their link comes up, every few seconds from one peer in turn, and when a read finds that
the peer has changes which this node lacks. So connected nodes converge within seconds, and a quorum read knows all that
its replicas knew when they answered.

``pulled`` says that this node has everything up to that position in the journal of one process of the peer. It counts
only once a new link has been confirmed by a pull, because the peer may have restarted. A push advances it only without
a gap. If two catalogues keep differing although no position is missing, the whole journal is pulled again. A read needs
no pull if the changes after ``pulled`` are markers that this node has from their authors (``recent_markers``).

Pulls and their pages also carry each side's ``MarkerLog``, which reveals invalidations that one side has retired and
the other never applied. An entry dated so far ahead that its author's clock must be wrong is refused, and so is its
page.
"""

from collections.abc import Callable, Collection, Sequence
from functools import partial
from math import inf
from typing import Final, NamedTuple

import attrs

from dynacache.common.versioning.hybrid_clock import COUNTER_BITS, milliseconds
from dynacache.common.wire.marker_names import MARKER_PREFIX
from dynacache.common.wire.messages import CATALOGUE
from dynacache.common.wire.peers import CataloguePage, CataloguePull, CataloguePush, CatalogueTaken, unnumbered
from dynacache.common.wire.positions import CLOCK_AT
from dynacache.common.wire.rows import ABSENT, build, unpack
from dynacache.core.events import ConnectionId, Message
from dynacache.core.metadata.catalogue import Catalogue, Entry, check_entry
from dynacache.core.metadata.marker_log import MarkerLog, Report, parse_watermarks
from dynacache.core.metadata.namespaces import Namespaces, namespace_concerned
from dynacache.core.metadata.recent_markers import is_covered
from dynacache.core.node.catalogue.acknowledgements import OPTIONAL_WAIT_MS, CatalogueChange, Finished, LevelCheck
from dynacache.core.node.peers.members import GONE, Members
from dynacache.core.node.peers.requests import PeerRequests
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.in_flight import InFlight
from dynacache.core.runtime.ports import CatalogueWaiter
from dynacache.core.runtime.timeline import timeout_class_ms
from dynacache.core.runtime.turn import Turn
from dynacache.errors import ClockUnsafe, DynacacheError, InvalidRequest, Overloaded
from dynacache.types import Level, NodeId

COMPARE_S: Final = 3.0
"""Seconds between two periodic pulls, each from the next peer."""
PAGE_LIMIT_BYTES: Final = 256 * 1024
_PULL_TIMEOUT_MS: Final = 1_000
_MISMATCHES_PER_FULL_PULL: Final = 4


class _Waiting(NamedTuple):
    """A waiter that resumes at a journal position, or when a pull numbered ``pull_number`` or higher is complete."""

    sequence: int
    pull_number: int
    waiter: CatalogueWaiter


@attrs.define(eq=False)
class _Peer:
    """What is known of one peer's journal."""

    incarnation: int = 0
    pulled: int = 0
    covered: int = 0
    """The position up to which its summaries have shown that this node has its changes. Only reads rely on it."""
    confirmed: bool = False
    is_pulling: bool = False
    knows_namespaces: bool = True
    """False while the peer is itself waiting to learn the namespace settings."""
    pulls_sent: int = 0
    mismatches: int = 0
    completed_ms: int = 0
    """When a pull was last complete, by the peer's clock."""
    waiters: list[_Waiting] = attrs.field(factory=list)
    report: Report = attrs.field(factory=dict)
    """Its progress with invalidations."""
    behind_s: float = -inf
    """When it last replaced a report that lacked invalidations retired here."""


@attrs.define(eq=False)
class _PendingPull:
    sync: "CatalogueSync"
    node_id: NodeId
    after: int
    number: int

    def answered(self, message: Message) -> None:
        self.sync.page(self, message)

    def failed(self) -> None:
        self.sync.pull_failed(self.node_id)


@attrs.define(eq=False)
class CatalogueSync:
    """The catalogue protocol of one node. ``missed`` is called after the log has adopted a peer's watermarks."""

    turn: Turn
    cluster: ClusterView
    in_flight: InFlight
    peer_requests: PeerRequests
    members: Members
    catalogue: Catalogue
    namespaces: Namespaces
    log: MarkerLog
    missed: Callable[[], None]
    mark_lagging: Callable[[NodeId], None]
    pushes: int = 0
    pulls: int = 0
    full_pulls: int = 0
    refused: int = 0
    _peers: dict[NodeId, _Peer] = attrs.field(factory=dict)
    _next_compare_s: float = 0.0
    _periodic_pulls: int = 0
    _levels: LevelCheck = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._levels = LevelCheck(self.members)

    # Changes made on this node

    def change(
        self,
        entries: Sequence[Entry],
        level: int,
        timeout_ms: int,
        finished: Finished,
    ) -> None:
        """Set entries on all nodes, and call ``finished`` once. Raises ``DynacacheError`` with nothing changed."""
        self._publish(CatalogueChange(self._levels, level, finished), entries, timeout_ms)

    def announce(
        self,
        entries: Sequence[Entry],
        level: int,
        timeout_ms: int,
        silent: Collection[NodeId],
        finished: Callable[[DynacacheError | None, Collection[NodeId]], None],
    ) -> None:
        """As ``change``, but wait briefly for all reachable peers that are not known to be ``silent``.

        For local reads it waits as a write does: for every healthy peer, which otherwise is marked as lagging.
        ``finished`` also gets the members that have not acknowledged.
        """
        acknowledged: set[NodeId] = set()
        local_readers = self._healthy() if self.cluster.routes.awaits_all_owners else frozenset()

        def concluded(error: DynacacheError | None) -> None:
            for peer in sorted(local_readers - acknowledged):
                self.mark_lagging(peer)
            finished(error, self._levels.members_except(acknowledged))

        change = CatalogueChange(self._levels, level, concluded)
        change.acknowledged = acknowledged
        change.awaited = self._reachable().difference(silent)
        if local_readers:
            change.patience_ms = timeout_class_ms(min(self.in_flight.settings.replica_timeout_ms, timeout_ms // 3))
            has_waited_enough = change.patience_ms <= OPTIONAL_WAIT_MS  # in the poll of the clocks
            change.awaited |= local_readers.difference(silent) if has_waited_enough else local_readers
        change.is_sloppy = level == Level.QUORUM and all(self._may_be_sloppy(name) for name, _, _ in entries)
        self._publish(change, entries, timeout_ms)

    def _may_be_sloppy(self, name: bytes) -> bool:
        """Return whether an entry is an invalidation marker of a namespace whose writes are not strict."""
        if not name.startswith(MARKER_PREFIX):
            return False
        namespace = self.namespaces.named(namespace_concerned(name))
        return not namespace.is_strong and namespace.write_level <= Level.QUORUM

    def poll_clocks(self, finished: Callable[[Collection[NodeId]], None]) -> None:
        """Advance this node's clock past its peers' clocks, then report the members that did not answer."""
        acknowledged: set[NodeId] = set()
        change = CatalogueChange(self._levels, Level.ONE, lambda _: finished(self._levels.members_except(acknowledged)))
        change.acknowledged = acknowledged
        change.awaited = self._reachable()
        change.clock = self.turn.clock
        peers = {node_id: connection for node_id, connection in self._linked().items() if node_id in change.awaited}
        self._start_push(change, peers, before=self.catalogue.sequence, entries=[], timeout_ms=OPTIONAL_WAIT_MS)

    def _publish(self, change: CatalogueChange, entries: Sequence[Entry], timeout_ms: int) -> None:
        """Merge entries into this node's catalogue, and push the result."""
        self._validate(entries, change.level)
        catalogue = self.catalogue
        names = [name for name, _, _ in entries]
        before = catalogue.sequence
        factors = self._factors_of(names)
        for entry in entries:
            catalogue.merge(*entry)
        factors |= self._factors_of(names)  # the entries may have changed a replication factor
        if not self.namespaces.is_known:
            factors.update(factor for factor, _ in self.members.table.factors)
        change.factors = frozenset(factors)
        merged = [(name, *catalogue.entries[name]) for name in names if name in catalogue.entries]
        self._start_push(change, self._linked(), before=before, entries=merged, timeout_ms=timeout_ms)

    def _validate(self, entries: Sequence[Entry], level: int) -> None:
        if not self.turn.state.clock_safe:
            raise ClockUnsafe("this node's clock differs from its peers' clocks, so it cannot date a change")
        if level not in (Level.ONE, Level.QUORUM, Level.STRICT_QUORUM, Level.ALL):
            raise InvalidRequest(f"level: got {level!r}, expected one, quorum, strict_quorum or all")
        for entry in entries:
            check_entry(*entry)
        new_count = sum(name not in self.catalogue.entries for name, _, _ in entries)
        self.catalogue.require_room(new_count)

    def _factors_of(self, names: list[bytes]) -> set[int]:
        """Return the replication factors of the namespaces that these entries concern."""
        return {self.namespaces.factor(namespace_concerned(name)) for name in names}

    def _start_push(
        self,
        change: CatalogueChange,
        peers: dict[NodeId, ConnectionId],
        *,
        before: int,
        entries: Sequence[Entry],
        timeout_ms: int,
    ) -> None:
        change.acknowledged.add(self.cluster.node_id)
        needs_replies = change.level != Level.ONE or bool(change.awaited) or self.turn.state.disk_is_slow
        if peers and needs_replies:
            change.waiting.update({connection: node_id for node_id, connection in peers.items()})
            slow_after_ms = change.patience_ms if change.awaited else None
            change.request_id = self.in_flight.add(change, timeout_ms, slow_after_ms)
        push = CataloguePush(
            request_id=change.request_id,
            clock=self.turn.clock.last,
            incarnation=self.log.incarnation,
            before=before,
            newest=self.catalogue.sequence,
            payload=_flatten(entries),
        )
        # This must not refer to the change: the server rarely collects reference cycles.
        change.send = partial(self._send_push, push)
        if peers:
            change.send(tuple(peers.values()))
        change.step()

    def _send_push(self, push: CataloguePush, connections: tuple[ConnectionId, ...]) -> None:
        self.pushes += 1
        current = push._replace(clock=self.turn.clock.last, placement_digest=self.cluster.digest)
        self.turn.effects.shared.append((connections, build(CataloguePush, *current)))

    # Messages from peers

    def serve(self, connection: ConnectionId, node_id: NodeId, message: Message) -> None:
        """Handle a push or a pull. Raises if it is malformed."""
        if not self._observe_clock(message[CLOCK_AT]):
            return
        if message[0] == CATALOGUE:
            self._serve_push(connection, node_id, unpack(CataloguePush, message))
        else:
            self._serve_pull(connection, node_id, unpack(CataloguePull, message))

    def _serve_push(self, connection: ConnectionId, node_id: NodeId, push: CataloguePush) -> None:
        if not self.turn.state.clock_safe:
            return
        refused_before = self.refused
        self._merge_entries(push.payload)
        if self.refused != refused_before:
            return
        peer = self._peer(node_id)
        is_contiguous = peer.incarnation == push.incarnation and peer.pulled == push.before
        if peer.confirmed and is_contiguous:
            peer.pulled = push.newest
            self._resume_waiters(peer)
        if push.request_id:
            self._acknowledge(connection, push)

    def _acknowledge(self, connection: ConnectionId, push: CataloguePush) -> None:
        if push.placement_digest not in (ABSENT, self.cluster.digest):
            self.members.refuse_stale(connection, push.request_id)
            return
        if push.payload and self.turn.state.disk_failed:
            return
        reply = build(CatalogueTaken, request_id=push.request_id, clock=self.turn.clock.last)
        if push.payload and self.turn.state.disk_is_slow:
            self.turn.sync_waiters.add_reply(connection, reply)
        else:
            self.turn.effects.send(connection, reply)

    def _serve_pull(self, connection: ConnectionId, node_id: NodeId, pull: CataloguePull) -> None:
        if type(pull.after) is not int:
            raise TypeError("a journal position is a whole number")
        report = self._record_progress(self._peer(node_id), pull.progress)
        reached, entries = self._changes_for(pull)
        watermarks = list(self.log.watermarks.items()) if self.log.is_missed_by(report) else []
        page = build(
            CataloguePage,
            request_id=pull.request_id,
            clock=self.turn.clock.last,
            incarnation=self.log.incarnation,
            reached=reached,
            newest=self.catalogue.sequence,
            catalogue_digest=self.catalogue.digest,
            payload=_flatten(entries),
            knows_namespaces=self.namespaces.is_known,
            progress=self.log.rows(),
            watermarks=watermarks,
        )
        self.turn.effects.send(connection, page)
        if self.log.has_missed(report):
            self.pull(node_id)

    def _changes_for(self, pull: CataloguePull) -> tuple[int, list[Entry]]:
        """Return the journal position that the next page reaches, and its entries."""
        if pull.catalogue_digest == self.catalogue.digest:
            return self.catalogue.sequence, []
        is_this_journal = pull.incarnation == self.log.incarnation and pull.after <= self.catalogue.sequence
        after = pull.after if is_this_journal else 0
        return self.catalogue.after(after, PAGE_LIMIT_BYTES)

    def page(self, pull: _PendingPull, message: Message) -> None:
        """Handle the answer to a pull. Raises if it is malformed."""
        peer = self._peer(pull.node_id)
        peer.is_pulling = False
        page = unpack(CataloguePage, message)
        refused_before = self.refused
        is_clock_accepted = self._observe_clock(page.clock)
        if not is_clock_accepted and not peer.confirmed:
            self._explain_time_ahead(pull.node_id, page.clock)
        if not is_clock_accepted or not self._merge_entries(page.payload):
            self._fail_waiters(peer)
            return

        report = self._record_progress(peer, page.progress)
        had_missed = self.log.has_missed(report)
        is_complete = page.is_last
        if had_missed:
            if page.watermarks is None:
                raise ValueError("a page that reports retired markers must carry watermarks")
            self.log.adopt_retired(report, parse_watermarks(page.watermarks))
            self.missed()
        if is_complete and self.refused == refused_before:
            self.log.adopt_applied(report)
        self._advance(peer, page, pull.number)

        if not is_complete or peer.waiters:
            self._send_pull(pull.node_id, page.reached)
        elif had_missed and not self.log.has_missed(report):
            self.pull_all()  # the pulls report that this node has caught up
        elif page.catalogue_digest == self.catalogue.digest or self._has_either_retired(report):
            peer.mismatches = 0  # nodes retire markers at different times, so their digests may differ
        elif pull.after == page.newest and not page.payload:
            self._count_mismatch(pull.node_id, peer)

    def _explain_time_ahead(self, peer: NodeId, clock: int) -> None:
        """Say why a new process cannot use a peer's answer. Unlike its peers, it has never seen that time itself."""
        ahead_s = (milliseconds(clock) - self.turn.wall_ms) / 1000
        text = (
            f"the cluster's hybrid time is {ahead_s:.0f} s ahead of this node's clock, as after clocks were set back;"
            " the node joins when its clock has caught up, so restart no other node until then"
        )
        if self.turn.state.why_behind is None:
            self.turn.note("clock.behind_cluster", "warning", peer=peer, text=text)
        self.turn.state.why_behind = text
        self.namespaces.why_unknown = text

    def _advance(self, peer: _Peer, page: CataloguePage, pull_number: int) -> None:
        """Record how far a peer's journal has been pulled, and resume what waited for that."""
        has_restarted = peer.incarnation != page.incarnation
        peer.incarnation = page.incarnation
        peer.confirmed = True
        peer.pulled = page.reached if has_restarted else max(peer.pulled, page.reached)
        if has_restarted:
            peer.covered = 0
        if not page.is_last:
            self._resume_waiters(peer)
            return
        self._resume_waiters(peer, completed_pull=pull_number)
        peer.completed_ms = milliseconds(page.clock)
        peer.knows_namespaces = page.knows_namespaces is True
        if self.namespaces.is_known:
            return
        if peer.knows_namespaces:
            self.set_namespaces_known(True)
        else:
            self._check_settings_lost()

    def _has_either_retired(self, report: Report) -> bool:
        """Return whether this node, or the peer that sent a report, has retired any marker."""
        return bool(self.log.watermarks) or any(progress.retired for progress in report.values())

    def pull_failed(self, node_id: NodeId) -> None:
        """Handle a pull that got no answer."""
        peer = self._peer(node_id)
        peer.is_pulling = False
        self._fail_waiters(peer)

    # Called by other parts

    def set_namespaces_known(self, is_known: bool) -> None:
        """Record whether this node has the namespace settings. A sole member has all that there are."""
        self.namespaces.is_known = is_known or self.is_alone
        self.turn.state.knows_namespaces = self.namespaces.is_known

    def is_behind(self, node_id: NodeId, sequence: int) -> bool:
        """Return whether a peer's journal up to ``sequence`` has changes that were not pulled yet."""
        peer = self._peer(node_id)
        return not peer.confirmed or peer.pulled < sequence

    def has_markers(self, node_id: NodeId, sequence: int, summary: object) -> bool:
        """Return whether the unpulled changes of a peer's journal up to ``sequence`` are markers that this node has.

        ``summary`` is unchecked, and None if the peer has sent none.
        """
        peer = self._peer(node_id)
        if not peer.confirmed or not peer.completed_ms:
            return False
        if is_covered(summary, max(peer.pulled, peer.covered), self.log):
            peer.covered = max(peer.covered, sequence)
        return peer.covered >= sequence

    def is_caught_up(self, node_id: NodeId, for_s: float = 0.0) -> bool:
        """Return whether a peer has applied all invalidations that were retired here, at least ``for_s`` ago."""
        peer = self._peer(node_id)
        if self._lacks_retired_markers(peer):
            return False
        return self.turn.now_s >= peer.behind_s + for_s

    def has_heard(self, node_id: NodeId, since_ms: int) -> bool:
        """Return whether a pull from a peer was complete since then; if not, start one."""
        if self._peer(node_id).completed_ms >= since_ms:
            return True
        self.pull(node_id)
        return False

    def wait(self, node_id: NodeId, sequence: int, waiter: CatalogueWaiter) -> None:
        """Call the waiter once, later, when a peer's journal has been pulled up to ``sequence`` or cannot be."""
        peer = self._peer(node_id)
        peer.waiters.append(_Waiting(sequence, pull_number=peer.pulls_sent + 1, waiter=waiter))
        self.pull(node_id)

    def pull(self, node_id: NodeId) -> None:
        """Pull from a peer, unless a pull is under way."""
        peer = self._peer(node_id)
        if not peer.is_pulling:
            self._send_pull(node_id, peer.pulled)

    def pull_all(self) -> None:
        """Pull from every linked peer."""
        for node_id in self._linked():
            self.pull(node_id)

    # Events

    def linked(self, node_id: NodeId) -> None:
        """Handle a new link. The peer may have restarted."""
        self._peer(node_id).confirmed = False
        self.pull(node_id)

    def tick(self) -> None:
        """Pull from the next peer if that is due."""
        if self.turn.now_s < self._next_compare_s:
            return
        self._next_compare_s = self.turn.now_s + COMPARE_S
        linked = list(self._linked())
        if linked:
            self._periodic_pulls += 1
            self.pull(linked[self._periodic_pulls % len(linked)])

    def next_due_s(self) -> float:
        """Return when ``tick`` next has work."""
        return self._next_compare_s

    def forget_after(self, stamp: int) -> None:
        """Drop the entries that a wrong clock dated after ``stamp``, and pull all journals from the start."""
        future = [name for name, (entry_stamp, _) in self.catalogue.entries.items() if entry_stamp > stamp]
        for name in future:
            self.catalogue.drop(name)
        for peer in self._peers.values():
            peer.confirmed = False
            peer.pulled = 0
            peer.covered = 0
            peer.completed_ms = 0

    def statistics(self) -> dict[str, int]:
        """Return counters and gauges."""
        catalogue = self.catalogue
        return {
            "catalogue_entries": len(catalogue.entries),
            "catalogue_sequence": catalogue.sequence,
            "catalogue_digest": catalogue.digest,
            "catalogue_pushes": self.pushes,
            "catalogue_pulls": self.pulls,
            "catalogue_full_pulls": self.full_pulls,
            "catalogue_refused": self.refused,
        }

    def _send_pull(self, node_id: NodeId, after: int) -> None:
        peer = self._peer(node_id)
        peer.is_pulling = True
        peer.pulls_sent += 1
        self.pulls += 1
        request = unnumbered(
            CataloguePull,
            incarnation=peer.incarnation,
            after=after,
            catalogue_digest=self.catalogue.digest,
            progress=self.log.rows(),
        )
        pull = _PendingPull(self, node_id, after=after, number=peer.pulls_sent)
        self.peer_requests.ask(node_id, request, pull, _PULL_TIMEOUT_MS)

    def _record_progress(self, peer: _Peer, progress: object) -> Report:
        """Record and return a peer's progress with invalidations."""
        if peer.incarnation and self._lacks_retired_markers(peer):
            peer.behind_s = self.turn.now_s
        peer.report = self.log.parse_report(progress)
        return peer.report

    def _lacks_retired_markers(self, peer: _Peer) -> bool:
        return self.log.is_missed_by(peer.report)

    def _check_settings_lost(self) -> None:
        """Continue without the namespace settings if most machines lack them too, and the rest are unreachable."""
        others = self._other_members()
        links = self.cluster.links
        may_know = [node for node in others if not self._peer(node).confirmed or self._peer(node).knows_namespaces]
        may_answer = any(links.usable(node) or links.is_awaited(node, self.turn.now_s) for node in may_know)
        machines = self.cluster.routes.machines
        is_minority = 2 * machines.count(may_know) < machines.count([self.cluster.node_id, *others])
        if is_minority and not may_answer:
            self.set_namespaces_known(True)
            self.turn.note("namespace.settings_lost", "error", unreachable=may_know)

    @property
    def is_alone(self) -> bool:
        """Whether there is no other member to learn the namespaces from."""
        return not self._other_members()

    def _other_members(self) -> list[NodeId]:
        return self._levels.members_except({self.cluster.node_id})

    def _count_mismatch(self, node_id: NodeId, peer: _Peer) -> None:
        peer.mismatches += 1
        if peer.mismatches % _MISMATCHES_PER_FULL_PULL == 0:
            self.full_pulls += 1
            self._send_pull(node_id, 0)

    def _merge_entries(self, payload: object) -> bool:
        """Merge received entries. Return False if one is dated further ahead than a correct clock allows."""
        if type(payload) is not list or len(payload) % 3:
            raise ValueError("catalogue entries are a list of names, stamps and values")
        limit = (self.turn.now_ms + 4 * self.turn.clock.max_skew_ms) << COUNTER_BITS
        is_plausible = True
        for index in range(0, len(payload), 3):
            name, stamp, value = payload[index : index + 3]
            check_entry(name, stamp, value)
            if stamp > limit:
                self.refused += 1
                is_plausible = False
            else:
                self._merge_entry(name, stamp, value)
        return is_plausible

    def _merge_entry(self, name: bytes, stamp: int, value: bytes) -> None:
        is_marker = name[:1] == MARKER_PREFIX
        if is_marker and self.log.was_retired(value):
            return
        try:
            self.catalogue.merge(name, stamp, value)
        except Overloaded:
            self.refused += 1
            return
        if is_marker:
            self.log.receive(stamp, value)

    def _resume_waiters(self, peer: _Peer, completed_pull: int = 0) -> None:
        """Resume the waiters whose position has been pulled, or whose pull is complete."""
        waiters = peer.waiters
        peer.waiters = []
        for waiting in waiters:
            if waiting.sequence <= peer.pulled or waiting.pull_number <= completed_pull:
                waiting.waiter.caught_up(True)
            else:
                peer.waiters.append(waiting)

    def _fail_waiters(self, peer: _Peer) -> None:
        waiters = peer.waiters
        peer.waiters = []
        for waiting in waiters:
            waiting.waiter.caught_up(False)

    def _peer(self, node_id: NodeId) -> _Peer:
        if node_id not in self._peers:
            self._peers[node_id] = _Peer()
        return self._peers[node_id]

    def _linked(self) -> dict[NodeId, ConnectionId]:
        """Return the connection of each connected member, in name order."""
        links = self.cluster.links.by_node
        entries = self.members.table.entries
        members = [node_id for node_id in sorted(links) if node_id in entries and entries[node_id].state not in GONE]
        return {node_id: links[node_id].connection for node_id in members if links[node_id].connection}

    def _reachable(self) -> frozenset[NodeId]:
        return frozenset(node_id for node_id, link in self.cluster.links.by_node.items() if link.usable())

    def _healthy(self) -> frozenset[NodeId]:
        links = self.cluster.links.by_node.values()
        return frozenset(link.node_id for link in links if link.health.rules.is_awaited)

    def _observe_clock(self, clock: object) -> bool:
        """Advance the hybrid clock to a peer's. Return False if that is too far ahead."""
        if type(clock) is int and self.turn.clock.observe(clock, self.turn.wall_ms):
            self.turn.now_ms = milliseconds(self.turn.clock.last)
            return True
        self.turn.counters.skewed_messages += 1
        return False


def _flatten(entries: Sequence[Entry]) -> list[object]:
    return [field for entry in entries for field in entry]
