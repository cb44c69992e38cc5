"""Chooses the owner that reports an expiry or eviction: the first complete one, in the order in which they coordinate.

Only a node itself knows which of its replicas are incomplete. While key events are enabled, it therefore announces
those partitions as *muted*, and its peers report in its place. A node that starts mutes all of them.

A complete partition *resumes* at an announced time, halfway between two of the whole seconds at which replicas free
their expired keys. So the owners agree on each key, even if their clocks differ. By then the keys that had expired
before the transfer are freed, and subscribers have reconnected.
"""

import enum
import math
from typing import Final

import attrs
from pyroaring import FrozenBitMap

from dynacache.common.wire.peers import Muted
from dynacache.common.wire.rows import build, unpack
from dynacache.core.events import ConnectionId, Message
from dynacache.core.metadata.namespaces import Namespaces
from dynacache.core.node.health.handover import Handover
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.turn import Turn
from dynacache.types import NodeId

_RESUME_AFTER_MS: Final = 3_500
"""Counted from the start of the second in which a partition is found complete."""


class _Rank(enum.IntEnum):
    REPORTING = 0
    RESUMING = 1
    MUTED = 2


@attrs.frozen
class _State:
    """What one node has announced."""

    muted: FrozenBitMap = attrs.field(factory=FrozenBitMap)
    resuming: FrozenBitMap = attrs.field(factory=FrozenBitMap)
    resume_ms: int = 0

    def rank(self, partition: int, now_ms: int) -> _Rank:
        if partition in self.muted:
            return _Rank.MUTED
        return _Rank.RESUMING if now_ms < self.resume_ms and partition in self.resuming else _Rank.REPORTING


_REPORTS_ALL: Final = _State()


@attrs.define(eq=False)
class Reporters:
    """This node's muted partitions, and those of its peers."""

    turn: Turn
    cluster: ClusterView
    namespaces: Namespaces
    handover: Handover
    has_key_events: bool
    """They are enabled where no namespace says otherwise."""
    _enabling: set[str] = attrs.field(factory=set, init=False)
    """The namespaces that have key events or keyspace notifications."""
    _own: _State = attrs.field(default=_REPORTS_ALL, init=False)
    _resume_s: float = attrs.field(default=-math.inf, init=False)
    _sent: dict[ConnectionId, _State] = attrs.field(factory=dict, init=False)
    _received: dict[ConnectionId, _State] = attrs.field(factory=dict, init=False)
    """An announcement ends with its connection, because the peer may have restarted."""

    def __attrs_post_init__(self) -> None:
        self.namespaces.changed.append(self._settings_changed)

    @property
    def is_resuming(self) -> bool:
        """Whether this node still leaves complete partitions to its peers."""
        return bool(self._own.resuming or self._own.muted - self._incomplete())

    def reports(self, partition: int) -> bool:
        """Return whether this node reports the keys that leave a partition now."""
        cluster = self.cluster
        routes = cluster.routes
        if partition in routes.completeness.warming or partition in routes.completeness.stale:
            return False
        owners = routes.placement.owners(partition)
        is_handing_over = cluster.state.is_stopping and self.handover.is_changing  # its peers may not know yet
        if is_handing_over:
            ordered = [owner for owner in owners if owner == cluster.node_id or cluster.links.usable(owner)]
        else:
            ordered = routes.coordinators(owners)
        first = min(ordered, key=lambda owner: self._state_of(owner).rank(partition, self.turn.now_ms), default=None)
        return first == cluster.node_id

    def refresh(self) -> None:
        """Follow the completeness of the local replicas, and tell the peers that do not know the result."""
        is_on = self.has_key_events or self._enabling
        if not is_on and self._own is _REPORTS_ALL:
            return
        own = self._own = self._next_state() if is_on else _REPORTS_ALL
        followers = self.handover.followers()
        for connection in followers:
            if self._sent.get(connection, _REPORTS_ALL) != own:
                message = build(Muted, partitions=list(own.muted), resuming=list(own.resuming), resume_ms=own.resume_ms)
                self.turn.effects.send(connection, message)
        self._sent = dict.fromkeys(followers, own)

    def handle(self, connection: ConnectionId, message: Message) -> None:
        """Handle a peer's MUTED."""
        partitions, resuming, resume_ms = unpack(Muted, message)
        self._received[connection] = _State(FrozenBitMap(partitions), FrozenBitMap(resuming), resume_ms)
        links = self.cluster.links.by_connection
        self._received = {each: state for each, state in self._received.items() if each in links}

    def _next_state(self) -> _State:
        """Partitions resume in groups, one group at a time."""
        own = self._own
        turn = self.turn
        routes = self.cluster.routes
        if self.cluster.state.is_starting:
            return _State(FrozenBitMap(routes.placement.owned_by(self.cluster.node_id)))
        incomplete = self._incomplete()
        if turn.now_s < self._resume_s:
            return attrs.evolve(own, muted=own.muted | incomplete)
        completed = own.muted - incomplete
        if not completed:
            return _State(incomplete)
        delay_ms = _RESUME_AFTER_MS - turn.now_ms % 1000
        self._resume_s = turn.now_s + delay_ms / 1000
        return _State(incomplete, completed, turn.now_ms + delay_ms)

    def _incomplete(self) -> FrozenBitMap:
        completeness = self.cluster.routes.completeness
        return FrozenBitMap(completeness.warming | completeness.stale)

    def _state_of(self, owner: NodeId) -> _State:
        if owner == self.cluster.node_id:
            return self._own
        return self._received.get(self.cluster.links.link(owner).connection, _REPORTS_ALL)

    def _settings_changed(self, name: str) -> None:
        settings = self.namespaces.named(name)
        if settings.key_events or settings.notify_keyspace_events:
            self._enabling.add(name)
            self.refresh()
        else:
            self._enabling.discard(name)
