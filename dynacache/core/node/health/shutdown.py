"""Draining and graceful shutdown.

A drained node hands over coordination and its hints, but remains a replica and a member. A stopping node does the
same, finishes its requests, notifies its peers and exits by a deadline. It stays in the ring. Hints that are left at
the deadline are logged and counted as lost. A node that leaves the ring stops itself after handing over its data.
One without a data directory first passes on the values that no other owner holds (``sole_copies``).

Native clients get a topology that marks the node as stopping, and their requests are refused, so they use other nodes.
The requests of Redis and HTTP clients are forwarded.
"""

from typing import Final

import attrs

from dynacache.config import NetworkConfig
from dynacache.core.coordinator.voting.acknowledgements import ITSELF
from dynacache.core.events import Stopped
from dynacache.core.node.health.handover import Handover
from dynacache.core.node.health.sole_copies import SoleCopies
from dynacache.core.node.peers.members import Members
from dynacache.core.node.peers.requests import count_foreground
from dynacache.core.repair.hints.replay import HintReplay
from dynacache.core.runtime.in_flight import InFlight
from dynacache.core.runtime.turn import Turn
from dynacache.types import Instant

_SOLE_COPIES_SHARE: Final = 0.5
"""The share of the time until the deadline that may be spent on sole copies."""


@attrs.define(eq=False)
class Shutdown:
    """The drain and shutdown state of one node."""

    turn: Turn
    in_flight: InFlight
    replay: HintReplay
    members: Members
    handover: Handover
    network: NetworkConfig
    sole_copies: SoleCopies
    is_handed_over: bool = False
    """Whether the node is drained, and nothing is left to hand over or to finish."""
    has_answered_all: bool = False
    """Whether the node has finished every request before its deadline."""
    _deadline_s: float | None = attrs.field(init=False, default=None)
    _announced: bool = attrs.field(init=False, default=False)

    @property
    def is_busy(self) -> bool:
        """Whether ``tick`` has work."""
        is_draining = self.turn.state.is_drained and not self.is_handed_over
        return self.turn.state.is_ending or is_draining

    def drain(self, drained: bool) -> None:
        """Stop or resume serving clients."""
        if self.turn.state.is_ending or drained == self.turn.state.is_drained:
            return
        self.turn.state.is_drained = drained
        self.is_handed_over = False
        self.members.topology_changed = True
        self.handover.set_standby(drained)
        self.turn.note("node.drained" if drained else "node.undrained")

    def stop(self, deadline_s: float) -> None:
        """Shut down by a monotonic deadline, without leaving the ring."""
        self._deadline_s = deadline_s
        self.turn.state.is_ending = True
        self.members.topology_changed = True
        self.handover.set_standby(True)
        if not self.replay.is_durable:
            self.sole_copies.start(self.turn.now_s + (deadline_s - self.turn.now_s) * _SOLE_COPIES_SHARE)

    def leave(self) -> None:
        """Shut down after leaving the ring."""
        self.stop(self.turn.now_s + self.network.stop_timeout_s)

    def tick(self, now: Instant) -> None:
        """Hand over hints, finish requests, announce the stop, and then emit ``Stopped``."""
        if self._deadline_s is not None:
            self._continue_stopping(now, is_overdue=now.monotonic_s >= self._deadline_s)
        elif self.turn.state.is_drained:
            all_offered = self.replay.offer_all()
            self.is_handed_over = all_offered and not self._is_coordinating() and not count_foreground(self.in_flight)

    def _continue_stopping(self, now: Instant, *, is_overdue: bool) -> None:
        if not self._announced:
            if not is_overdue and not self._hand_over():
                return
            self._announced = True
            self.has_answered_all = not is_overdue
            self.replay.give_up()
            self.sole_copies.log()
            self.members.stop(now)
        if is_overdue or self.members.swim.is_announced:
            self.turn.effects.others.append(Stopped())

    def _hand_over(self) -> bool:
        """Continue to hand over hints. Return whether all are gone and no request is in flight."""
        # A slice that was acknowledged in this turn is followed by another.
        is_idle = not self.in_flight.pending and ITSELF not in self.turn.effects.sends
        is_idle &= not self.turn.sync_waiters.has_waiting_client()
        hints_gone = self.replay.hand_over()
        return hints_gone and is_idle and self.sole_copies.is_done and not self._is_coordinating()

    def _is_coordinating(self) -> bool:
        return self.handover.is_changing or bool(self.handover.key_order.queued_bytes)
