"""A node's own ring changes: joining, leaving, and rejoining after a removal.

Each tick advances the node's entry by at most one step::

OUTSIDE  --asked to join, no other change--->  JOINING   in New only; receives its partitions
    JOINING  --transfer done, a majority knows-->  SETTLING  serves reads; the displaced node still counts in Old
    SETTLING --enough of Old know--------------->  NORMAL
    NORMAL   --asked to leave, no other change-->  LEAVING   not in New; others receive its partitions
    LEAVING  --transfer done, a majority knows-->  RETIRING  serves no reads, still counts in Old
    RETIRING --enough of Old know--------------->  LEFT      hands over what only it may hold, and exits
    REMOVED  --its data handed over------------->  OUTSIDE   starts a new membership and joins again

Only the node itself writes these steps, each with a higher version, and a restart continues from the entry. A step
depends only on the current table and on confirmations of the current entry. JOINING and LEAVING back off and retry if
another change has priority (``ring_rules.yields_to``).

A removed node that is still running was only partitioned, and still has data and clients, so it rejoins by itself. One
that restarted after its removal joins only with ``cluster.join``. ``tests.sim.ring_model`` is the model.
"""

from collections.abc import Callable, Mapping

import attrs
from pyroaring import BitMap

from dynacache.common.placement.identity import has_machine
from dynacache.common.placement.placement import Placement
from dynacache.common.placement.table import MemberEntry, MemberState
from dynacache.common.wire.messages import FENCE
from dynacache.config.cluster import ClusterConfig
from dynacache.core.cluster.rebalance.confirmations import Confirmations, Copies
from dynacache.core.cluster.rebalance.removal import Removals, Ring
from dynacache.core.events import ConnectionId, Message
from dynacache.core.placement.ring_rules import (
    TRANSITIONS,
    blocking,
    enough_know,
    has_majority,
    sets_of,
    witnesses,
    yields_to,
)
from dynacache.core.repair.ports import Handler, RepairPort
from dynacache.errors import InvalidRequest
from dynacache.types import NodeId

HANDOVER_LIMIT_S = 600.0
"""A node that left or was removed waits at most this long for the owners to take what only it may hold."""

_WATCH_S = 0.5
_SIBLING_PAUSE_S = 1.0
"""The workers of a machine are asked to change together, so their collisions are expected and retried soon."""


def _no_partitions() -> BitMap:
    return BitMap()


@attrs.define(eq=False)
class RingChange:
    """Drives one node's ring changes.

    ``copies`` gives its incomplete replicas, and ``departing`` the partitions that it has yet to hand over. ``left`` is
    called once when the node may exit.
    """

    port: RepairPort
    ring: Ring
    settings: ClusterConfig
    copies: Copies
    departing: Callable[[], BitMap] = _no_partitions
    left: Callable[[], None] = lambda: None
    why_needed: Callable[[], str | None] = lambda: None
    """What else must happen before this node has left."""
    is_lagging: Callable[[], bool] = lambda: False
    removals: Removals = attrs.field(init=False)
    confirmations: Confirmations = attrs.field(init=False)
    changes: int = 0
    """Steps that this node took."""
    steps_back: int = 0
    _wants: MemberState | None = attrs.field(init=False, default=None)
    """JOINING or LEAVING, if that was requested and has not begun."""
    _pause_until_s: float = attrs.field(init=False, default=float("-inf"))
    _gone_since_s: float | None = attrs.field(init=False, default=None)
    _has_left: bool = attrs.field(init=False, default=False)

    def __attrs_post_init__(self) -> None:
        self.confirmations = Confirmations(self.port, self._own)
        self.removals = Removals(self.port, self.ring, self.settings, self.confirmations)
        if (self.settings.join or self.ring.wants_to_join) and self._own.state is MemberState.OUTSIDE:
            self._wants = MemberState.JOINING

    @property
    def handlers(self) -> Mapping[int, Handler]:
        return {FENCE: self._serve_fence}

    @property
    def is_joining(self) -> bool:
        """Whether this node is joining the ring, or waits for its turn to."""
        return self._wants is MemberState.JOINING or self._own.state in (MemberState.JOINING, MemberState.SETTLING)

    # Operator requests. They return at once, and the change proceeds in the background.

    def request_join(self) -> None:
        """Join the ring, or cancel a leave. Raises ``InvalidRequest`` if reads have already moved away."""
        state = self._own.state
        if state is MemberState.LEAVING and not self._own.removal:
            self._write(self._own, MemberState.NORMAL)
        elif state in (MemberState.LEAVING, MemberState.RETIRING, MemberState.LEFT):
            raise InvalidRequest(f"join: {self.port.node_id} cannot join the ring while it is {state.name}")
        if state is MemberState.OUTSIDE:
            self._wants = MemberState.JOINING
        elif self._wants is MemberState.LEAVING:
            self._wants = None

    def request_leave(self) -> None:
        """Leave the ring, hand over the data and exit. Raises ``InvalidRequest`` for the last member."""
        state = self._own.state
        if state is MemberState.OUTSIDE:
            self._wants = None
            raise InvalidRequest(f"leave: {self.port.node_id} is not in the ring; stop it instead")
        if self._is_last():
            raise InvalidRequest("leave: this is the last member; its data would be lost")
        self._wants = MemberState.LEAVING

    def progress(self) -> dict[str, object]:
        """Return the state of this node's change, and what it is waiting for."""
        own = self._own
        stuck = {name: why for name in self.confirmations.removals if (why := self.removals.why_stuck([name]))}
        return {
            "state": own.state.name.lower(),
            "wants": None if self._wants is None else self._wants.name.lower(),
            "waiting_for": self._waiting_for(own),
            "removals": {name: entry.state.name.lower() for name, (entry, _) in self.confirmations.removals.items()},
            **({"stuck_removals": stuck} if stuck else {}),
        }

    # Called by the node

    def tick(self) -> None:
        """Ask for confirmations, and take the steps that are due."""
        self.confirmations.follow(self.ring.table)
        self.removals.tick()
        self._step()
        self.confirmations.follow(self.ring.table)
        if self._own.state in TRANSITIONS or self.removals.needs_confirmations():
            self.confirmations.ask(self.ring.table)

    def next_due_s(self) -> float:
        """Return when ``tick`` is due."""
        busy = self._wants is not None or self._own.state in TRANSITIONS or self.confirmations.removals
        return self.port.now_s + (_WATCH_S / 5 if busy else _WATCH_S)

    def table_changed(self, before: Placement, after: Placement) -> None:
        """Ask again at once, because requests sent under the old table are refused."""
        self.confirmations.asked.clear()

    def statistics(self) -> Mapping[str, object]:
        return {
            "changes": self.changes,
            "steps_back": self.steps_back,
            "removals_begun": self.removals.begun,
            "removals_finished": self.removals.finished,
            "fences_sent": self.confirmations.fences_sent,
        }

    # Steps

    @property
    def _own(self) -> MemberEntry:
        return self.ring.table.entries[self.port.node_id]

    def _is_last(self) -> bool:
        return all(name == self.port.node_id for name in self.ring.table.voters)

    def _step(self) -> None:
        own = self._own
        if own.state in (MemberState.LEFT, MemberState.REMOVED):
            self._end_membership(own)
        elif own.removal:
            return  # others decide; a pending request applies to the next membership
        elif own.state is MemberState.NORMAL and self._wants is MemberState.LEAVING and self._is_last():
            self._wants = None  # the other members left first
            self.port.note("ring.leave_given_up", "warning")
        elif own.state in (MemberState.JOINING, MemberState.LEAVING) and self._backs_off(own):
            return
        elif self._reason_to_wait(own) is None:
            following = _FOLLOWING.get(own.state)
            if following is not None:
                self._write(own, following)

    def _reason_to_wait(self, own: MemberEntry) -> str | None:
        """Return what the next step of ``own`` waits for, None if it is due."""
        wait = _WAITS.get(own.state)
        return "nothing" if wait is None else wait(self, own)

    def _why_not_begin(self, own: MemberEntry) -> str | None:
        if self._wants is not _FOLLOWING[own.state]:
            return "nothing"
        others = blocking(self.ring.table, own.node_id)
        if others:
            return "the ring change of " + ", ".join(f"{each.node_id} ({_shown(each)})" for each in others)
        if self.port.now_s < self._pause_until_s:
            return "the pause between ring changes"  # no countdown, because watchers print every new text
        return None

    def _why_not_settle(self, own: MemberEntry) -> str | None:
        left = self.copies.warming & self.port.placement.owned_by(own.node_id)
        if left:
            return f"{len(left)} partitions to be transferred"
        return self._why_not_known(own)

    def _why_not_known(self, own: MemberEntry) -> str | None:
        """A majority must know of the change, and of no other."""
        table = self.ring.table
        others = blocking(table, own.node_id)
        if others:
            return f"the ring change of {others[0].node_id} ({_shown(others[0])})"
        voting = table.voters
        if not has_majority(self.confirmations.claims, voting):
            missing = [name for name in voting if name not in self.confirmations.claims]
            return f"a majority of members to confirm; missing: {', '.join(missing)}"
        return None

    def _why_not_normal(self, own: MemberEntry) -> str | None:
        left = self.copies.warming & self.port.placement.owned_by(own.node_id)
        return f"{len(left)} partitions to be transferred" if left else self._why_not_old(own)

    def _why_not_old(self, own: MemberEntry) -> str | None:
        """So many of Old must know that the rest cannot form a quorum."""
        sets = sets_of(self.port.placement, own.node_id)
        if enough_know(sets, self.confirmations.confirmed):
            return None
        missing = {name for old in sets for name in old} - self.confirmations.confirmed
        return f"the previous owners to confirm; missing: {', '.join(sorted(missing))}"

    def _why_not_gone(self, own: MemberEntry) -> str | None:
        return self.why_needed() or self._why_not_old(own)

    def _why_not_retire(self, own: MemberEntry) -> str | None:
        """Every new owner must have received its partitions, and then a majority must know."""
        placement = self.port.placement
        incomplete = self.confirmations.incomplete
        waiting: dict[NodeId, int] = {}
        for partition in placement.owned_by(own.node_id):
            old = placement.old(partition)
            new = placement.new(partition)
            whole = [name for name in new if name in incomplete and partition not in incomplete[name]]
            lacking = [name for name in new if name not in old and name not in whole]
            if not lacking and len(whole) < witnesses(placement.factor_of(partition), len(new)):
                lacking = [name for name in new if name not in whole]
            for name in lacking:
                waiting[name] = waiting.get(name, 0) + 1
        if waiting:
            return "partitions to be transferred: " + ", ".join(
                f"{name} {count}" for name, count in sorted(waiting.items())
            )
        return self._why_not_known(own)

    def _backs_off(self, own: MemberEntry) -> bool:
        """Back off if another change has priority, and retry after a pause."""
        other = yields_to(self.ring.table, own)
        if other is None:
            return False
        self._wants = own.state
        self.steps_back += 1
        pause_s = self.settings.change_interval_s
        if has_machine(own.zone) and other.zone == own.zone:
            pause_s = min(pause_s, _SIBLING_PAUSE_S)
        self._pause_until_s = self.port.now_s + pause_s * (1 + self.port.random.random())
        self.port.note("ring.made_way", node=other.node_id, change=_shown(other))
        self._write(own, MemberState.OUTSIDE if own.state is MemberState.JOINING else MemberState.NORMAL)
        return True

    def _end_membership(self, own: MemberEntry) -> None:
        """Wait until all data is handed over. Then exit, or start a new membership."""
        now_s = self.port.now_s
        if self._gone_since_s is None:
            self._gone_since_s = now_s
            self.port.note(f"ring.own_place_{own.state.name.lower()}", "warning", partitions=len(self.departing()))
        late = now_s - self._gone_since_s >= HANDOVER_LIMIT_S
        if self.departing() and not late:
            return
        if late:
            self.port.note("ring.not_handed_over", "error", partitions=len(self.departing()))
        if own.state is MemberState.LEFT:
            if not self._has_left:
                self._has_left = True
                self.left()
            return
        self._gone_since_s = None
        self._wants = MemberState.JOINING
        self._pause_until_s = now_s + self.settings.change_interval_s * self.port.random.random()
        outside = attrs.evolve(own, state=MemberState.OUTSIDE, removed_from=None, place=own.place + 1)
        self._put(attrs.evolve(outside, version=own.version + 1))

    def _write(self, own: MemberEntry, state: MemberState) -> None:
        if state is self._wants and state in (MemberState.JOINING, MemberState.LEAVING):
            self._wants = None
        if state is MemberState.NORMAL and own.state is MemberState.SETTLING:
            self._pause_until_s = self.port.now_s + self.settings.change_interval_s
        self._put(attrs.evolve(own, state=state, version=own.version + 1))

    def _put(self, entry: MemberEntry) -> None:
        self.changes += 1
        self.port.note("ring.changed", state=entry.state.name.lower(), version=entry.version)
        self.ring.write_entry(entry)

    def _waiting_for(self, own: MemberEntry) -> str:
        if own.state in (MemberState.LEFT, MemberState.REMOVED):
            return f"{len(self.departing())} partitions to be handed over"
        if own.removal:
            return "other members to remove it"
        return self._reason_to_wait(own) or ""

    def _serve_fence(self, connection: ConnectionId, node_id: NodeId, message: Message) -> None:
        """A lagging node reports no replica as complete, so that the owners that have its missed writes stay."""
        stale = self.port.placement.owned_by(self.port.node_id) if self.is_lagging() else self.copies.stale
        self.confirmations.serve(connection, message, self.copies.warming, stale)


_FOLLOWING = {
    MemberState.OUTSIDE: MemberState.JOINING,
    MemberState.JOINING: MemberState.SETTLING,
    MemberState.SETTLING: MemberState.NORMAL,
    MemberState.NORMAL: MemberState.LEAVING,
    MemberState.LEAVING: MemberState.RETIRING,
    MemberState.RETIRING: MemberState.LEFT,
}

_WAITS = {
    MemberState.OUTSIDE: RingChange._why_not_begin,
    MemberState.NORMAL: RingChange._why_not_begin,
    MemberState.JOINING: RingChange._why_not_settle,
    MemberState.SETTLING: RingChange._why_not_normal,
    MemberState.LEAVING: RingChange._why_not_retire,
    MemberState.RETIRING: RingChange._why_not_gone,
}
"""For each state, the function that returns why its next step must wait."""


def _shown(entry: MemberEntry) -> str:
    return "condemned" if entry.removal == 1 else entry.state.name
