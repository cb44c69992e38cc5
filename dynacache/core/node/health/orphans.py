"""Answers the requests that a bug has left without anything to finish them.

A bug in the work for one request fails that request at once. In work that several share, such as a message to a
replica, nothing says which of them it has hit, and the hot path keeps no list. So after any bug the node notes which
requests are waiting, and fails those that still are when all ordinary timeouts have passed. The same goes for
ballots, whose keys would stay held.
"""

from collections.abc import Callable, Iterable
from typing import Final

import attrs

from dynacache.core.coordinator.request.forward import Forwarded
from dynacache.core.coordinator.request.key_order import KeyOrder
from dynacache.core.coordinator.voting.acknowledgements import ITSELF, Acknowledgements
from dynacache.core.coordinator.voting.ballots import Ballot, Ballots
from dynacache.core.events import ConnectionId
from dynacache.core.runtime.in_flight import InFlight
from dynacache.core.runtime.turn import Turn

_DELAY_S: Final = 0.05
"""The time from a bug to the first check. Without it, a bug in every turn would keep the node busy."""

RequestId = tuple[ConnectionId, int]


@attrs.define(eq=False)
class Orphans:
    """Fails the requests that still wait ``patience_s`` after a bug. It is idle until ``watch`` is called."""

    turn: Turn
    key_order: KeyOrder
    in_flight: InFlight
    acknowledgements: Acknowledgements
    ballots: Ballots
    patience_s: float
    awaited: Callable[[], Iterable[RequestId]]
    """The requests for which a connection waits or holds buffer memory."""
    hand_over_first_writes: Callable[[], None] = attrs.field(init=False)
    """Turns direct adds into ballots (``direct.first_writes``). ``Node`` sets it."""
    _suspects: set[RequestId | Ballot] = attrs.field(factory=set, init=False)
    _has_new_bug: bool = attrs.field(default=False, init=False)

    def watch(self) -> None:
        """Make sure that the requests that are waiting now get an answer."""
        self._has_new_bug = True
        if not self._suspects:
            self.turn.call_at(self.turn.now_s + _DELAY_S, self._check)

    def _check(self) -> None:
        self.turn.attempt(self.hand_over_first_writes)
        own = [(ITSELF, number) for number in self.acknowledgements.awaited]
        waiting = dict.fromkeys([*own, *self.key_order.waiting(), *self.awaited()])
        overdue = [request for request in waiting if request in self._suspects]
        stuck = [ballot for ballot in self.ballots.unclosed if ballot in self._suspects]
        self._suspects = {*waiting, *self.ballots.unclosed} if self._has_new_bug else set(overdue)
        for ballot in stuck:  # also that of a large transaction, which waits for it
            self.turn.attempt(ballot.give_up)
        if not self._has_large_transaction():  # requests may wait for one without a timeout
            self._suspects.difference_update(overdue)
            self._fail(overdue)
        self._has_new_bug = False
        if self._suspects:
            self.turn.call_at(self.turn.now_s + self.patience_s, self._check)

    def _has_large_transaction(self) -> bool:
        pending = self.in_flight.pending.values()
        return self.key_order.key_locks.is_active or any(type(each) is Forwarded and each.is_held for each in pending)

    def _fail(self, requests: list[RequestId]) -> None:
        self.key_order.abandon(set(requests))
        for connection, request_id in requests:
            self.turn.fail(connection, request_id, self.turn.internal_error())
