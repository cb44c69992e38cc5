"""Puts off a graceful stop while other nodes need this node's data.

A restarted node is empty until it has refilled from the others. If they restart meanwhile, the data is gone. A disk is
no excuse, because its volume may go with the process. So a node that is asked to stop asks its co-owners, and keeps
serving for up to ``network.stop_wait_s``:

- while one answers that it needs this node, or has stalled in its refill, or while strong keys are being copied;
- for a few seconds if one has not answered, because ``docker restart`` returns before that one has rejoined;
- while an acceptor with an earlier name is restarting, if this node is an acceptor without a disk. Two that lost their
  memory together would end all locks and strong keys.

It does not wait if it is refilling and has nothing complete. If all the co-owners that it reaches on other machines are
stopping too, that is either a stop of the whole cluster or the last batch of a rolling restart. A node with a disk then
stops at once, because the first to stop would return without the writes that it accepted meanwhile. Without a disk no
old value can return, so the node waits as usual.

The question is a ping. It travels on the connection that the peer has opened, because a
restarted peer copies data before it can be reached at its new address. ``shutdown`` describes the stop that follows.
"""

import enum
import math
from collections.abc import Callable
from typing import Final, NamedTuple

import attrs

from dynacache.common.wire.peers import Clock
from dynacache.common.wire.rows import build
from dynacache.core.events import ConnectionId, Note
from dynacache.core.node.health.handover import Handover
from dynacache.core.repair.transfer.core import PROBE_S, Transfer
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.turn import Turn
from dynacache.core.strong.reconfiguration import Reconfiguration
from dynacache.types import NodeId

POLL_S: Final = 0.05
"""How often `StopWait.is_over` is to be called."""
_QUESTION: Final = build(Clock, number=0, is_stopping=True)
_QUESTION_INTERVAL_S: Final = 0.2
_LOGGED_AFTER_S: Final = 0.5
"""A shorter wait is only one for the answers."""
_RETRIES_S: Final = 2.0
"""A node that has started needs the others for this long, so that the calls that waited for it get their retry."""
_PULL_GAP_S: Final = 3 * PROBE_S
"""A refilling node asks for something more often than this."""
_RETURN_S: Final = 5.0
_RETURN_STARTS: Final = 3
"""A peer that is down gets this many times as long as this node's own start took, and at least `_RETURN_S`."""


class Need(enum.IntEnum):
    """A node's answer to a peer that is about to stop."""

    UNKNOWN = 0
    """It has given an answer that this release does not know, and is assumed to need the peer."""
    NOTHING = 1
    DATA = 2
    STOPPING = 3


class _Answer(NamedTuple):
    need: Need
    connection: ConnectionId | None
    """The peer's connection at the time. Another one may be of another process."""


@attrs.define(eq=False)
class StopWait:
    """The server and the simulator call `begin`, `is_over` and `end` between turns."""

    turn: Turn
    cluster: ClusterView
    transfer: Transfer
    handover: Handover
    acceptors: Reconfiguration
    limit_s: float
    has_disk: bool = False
    own_start_s: float = 0.0
    """How long this node took to start, with its supervisor and its data. Its peers probably need about as long."""
    asked_s: float | None = attrs.field(init=False, default=None)
    """When the stop was requested."""
    needed_by: list[NodeId] = attrs.field(init=False, factory=list)
    """The nodes for which the stop is waiting."""
    _answers: dict[NodeId, _Answer] = attrs.field(init=False, factory=dict)
    _own_answers: dict[NodeId, _Answer] = attrs.field(init=False, factory=dict)
    """What this node has told each peer before its own stop."""
    _is_logged: bool = attrs.field(init=False, default=False)

    # In a turn

    def ask(self) -> None:
        """Ask the co-owners, now and until the stop goes ahead. That also tells them that this node is stopping."""
        if self.cluster.state.is_ending:
            return
        for peer in self._co_owners():
            if connection := self.handover.connection_from(peer):
                self.turn.effects.send(connection, _QUESTION)
        self.turn.call_at(self.turn.now_s + _QUESTION_INTERVAL_S, self.ask)

    def answer(self, peer: NodeId) -> Need:
        """Return what this node needs of a peer that is about to stop."""
        if self.asked_s is not None or self.cluster.state.is_ending:
            self.take_answer(peer, Need.STOPPING)
            return Need.STOPPING
        is_new = self.cluster.state.is_starting or self.turn.now_s < self.cluster.links.started_s + _RETRIES_S
        need = Need.DATA if is_new or self.transfer.needs(peer) else Need.NOTHING
        self._own_answers[peer] = _Answer(need, self.handover.connection_from(peer))
        return need

    def take_answer(self, peer: NodeId, answer: object) -> None:
        """Note what a peer needs of this node. One that stops in its refill may return, and will need it again."""
        need = next((each for each in Need if each == answer), Need.UNKNOWN)
        if need is Need.STOPPING and self._need_of(peer) is Need.DATA:
            return
        self._answers[peer] = _Answer(need, self.handover.connection_from(peer))

    # Between turns

    def begin(self, now_s: float) -> None:
        """Note the request to stop. A ``StopSignaled`` must follow."""
        self.asked_s = now_s

    def is_over(self, now_s: float, log: Callable[[Note], None]) -> bool:
        """Return whether the stop may go ahead."""
        assert self.asked_s is not None
        waited_s = now_s - self.asked_s
        self.needed_by = self._awaited(waited_s) if self._may_wait() else []
        if self.needed_by and waited_s >= _LOGGED_AFTER_S and not self._is_logged:
            self._is_logged = True
            text = "the node keeps serving in case these nodes need its data; a second signal stops it at once"
            log(Note("node.stop_delayed", {"needed_by": self.needed_by, "limit_s": self.limit_s, "text": text}))
        return not self.needed_by or waited_s >= self.limit_s

    def end(self, log: Callable[[Note], None]) -> None:
        """Log an error if the wait has ended during a refill, and a warning if an owner has not returned."""
        copying = self.acceptors.awaiting_copy()
        refilling = [peer for peer in self.needed_by if self._need_of(peer) is Need.DATA or peer in copying]
        self.needed_by = []
        if refilling:
            text = (
                "the node is stopping while these nodes still need its data, so stopping another one now can lose keys;"
                " wait for `dynacache ready --complete` after each restart, or raise network.stop_wait_s"
            )
            log(Note("node.stopped_early", {"needed_by": refilling, "text": text}, "error"))
        down = [peer for peer in self._unanswered() if self.cluster.links.link(peer).is_lost()]
        if down and self.limit_s and not self._would_outdate_disks():
            text = (
                "the node is stopping while these owners are down, and keys are lost when all their owners are, unless"
                " a disk keeps them; in a rolling restart, wait for `dynacache ready --complete` after each node"
            )
            log(Note("node.owners_down", {"down": down, "text": text}, "warning"))

    def _may_wait(self) -> bool:
        is_needless = self.cluster.state.is_ending or self.transfer.has_nothing_yet()
        return self.limit_s > 0 and not is_needless and not self._would_outdate_disks()

    def _would_outdate_disks(self) -> bool:
        return self.has_disk and self._are_all_stopping()

    def _awaited(self, waited_s: float) -> list[NodeId]:
        awaited = {peer for peer in self._co_owners() if self._need_of(peer) in (Need.DATA, Need.UNKNOWN)}
        awaited.update(peer for peer in self.acceptors.awaiting_copy() if self._need_of(peer) is not Need.STOPPING)
        awaited.update(filter(self._has_stalled_in_refill, self._unanswered()))
        awaited.update(self._acceptors_to_stop_first())
        if waited_s < max(_RETURN_S, _RETURN_STARTS * self.own_start_s):
            awaited.update(self._unanswered())
        return sorted(awaited)

    def _acceptors_to_stop_first(self) -> list[NodeId]:
        """Return the stopping acceptors on other machines whose turn comes before this node's."""
        own_id = self.cluster.node_id
        acceptors = self.acceptors.node_ids()
        if self.has_disk or own_id not in acceptors or self._are_all_stopping():
            return []
        earlier = [peer for peer in acceptors if peer < own_id and self.cluster.is_witness(peer)]
        return [peer for peer in earlier if self._need_of(peer) is Need.STOPPING and not self._is_awaited_by(peer)]

    def _is_awaited_by(self, peer: NodeId) -> bool:
        """Return whether a peer's stop waits for this node, so that waiting for it in turn would never end."""
        return self._own_answers.get(peer) == _Answer(Need.DATA, self.handover.connection_from(peer))

    def _are_all_stopping(self) -> bool:
        """The workers of this machine do not count, because they stop together in a rolling restart too."""
        reached = [peer for peer in self._co_owners() if self.cluster.is_witness(peer) and self._is_reached(peer)]
        return bool(reached) and all(self._need_of(peer) is Need.STOPPING for peer in reached)

    def _co_owners(self) -> list[NodeId]:
        return sorted(peer for peer, source in self.transfer.sources.items() if source.owned)

    def _unanswered(self) -> list[NodeId]:
        """Leave out the co-owners that have been down since before this node started."""
        links = self.cluster.links
        met = [peer for peer in self._co_owners() if links.link(peer).connected_at_s or self._is_reached(peer)]
        return [peer for peer in met if self._need_of(peer) is None]

    def _has_stalled_in_refill(self, peer: NodeId) -> bool:
        """Return whether a peer that cannot answer is still connected, and was pulling data when it was last heard."""
        pulled_s = self.transfer.server.pulled_s.get(peer, -math.inf)
        was_pulling = pulled_s > self.cluster.links.link(peer).last_reached_s - _PULL_GAP_S
        return was_pulling and self.handover.is_followed_by(peer)

    def _is_reached(self, peer: NodeId) -> bool:
        link = self.cluster.links.link(peer)
        has_just_connected = self.handover.is_followed_by(peer) and not link.connection
        return self._need_of(peer) is not None or has_just_connected or not link.is_lost()

    def _need_of(self, peer: NodeId) -> Need | None:
        """Return the answer of a peer's present process, or of a previous one that has stopped after this request."""
        answer = self._answers.get(peer)
        if answer is None:
            return None
        connection = self.handover.connection_from(peer)
        if connection is None:
            return answer.need if answer.need is Need.STOPPING else None
        return answer.need if connection == answer.connection else None
