"""The health of one peer: one state, a table of transitions, and a table of what each state means for requests.

``runtime.links`` reports connections and timeouts, and ``node.health.peer_watch`` the results of pings. Timeouts alone
change no state. Only silence or a lost connection moves coordination away from a peer, and only the handover
(``node.health.handover``) moves it back.

Standby, lagging, warming and stale are separate facts, and so is the verdict of the membership protocol.
"""

import enum
from collections.abc import Callable
from typing import Final

import attrs

from dynacache.common.wire.deadlines import SILENCE_S

ROUND_S: Final = 0.1
"""How often a suspected peer is pinged."""
_SILENT_ROUNDS: Final = round(SILENCE_S / ROUND_S)
_TIMEOUT_ROUNDS: Final = 2 * _SILENT_ROUNDS
"""A ping that is unanswered for this long has timed out. So an idle node needs no request to find that out."""
_DOUBTFUL_ROUNDS: Final = 4
_STALLED_ROUNDS: Final = 2


class PeerState(enum.Enum):
    """What this node thinks of a peer."""

    HEALTHY = enum.auto()
    SLOW = enum.auto()
    """It often answers late, while most other machines do not."""
    SILENT = enum.auto()
    """It has answered nothing for a second."""
    TIMED_OUT = enum.auto()
    """It is silent, and a request or a ping has timed out since."""
    UNREACHABLE = enum.auto()
    """Its connection is closed or blocked, or the membership protocol considers it dead or stopped."""


class PeerEvent(enum.Enum):
    """What the detectors report."""

    REACHED = enum.auto()
    LOST = enum.auto()
    ANSWERED = enum.auto()
    FELL_SILENT = enum.auto()
    TIMEOUT = enum.auto()
    SLOWED = enum.auto()
    SPED_UP = enum.auto()


_TRANSITIONS: Final = {
    PeerState.HEALTHY: {
        PeerEvent.SLOWED: PeerState.SLOW,
        PeerEvent.FELL_SILENT: PeerState.SILENT,
        PeerEvent.LOST: PeerState.UNREACHABLE,
    },
    PeerState.SLOW: {
        PeerEvent.SPED_UP: PeerState.HEALTHY,
        PeerEvent.FELL_SILENT: PeerState.SILENT,
        PeerEvent.LOST: PeerState.UNREACHABLE,
    },
    PeerState.SILENT: {
        PeerEvent.ANSWERED: PeerState.HEALTHY,
        PeerEvent.TIMEOUT: PeerState.TIMED_OUT,
        PeerEvent.LOST: PeerState.UNREACHABLE,
    },
    PeerState.TIMED_OUT: {
        PeerEvent.ANSWERED: PeerState.HEALTHY,
        PeerEvent.LOST: PeerState.UNREACHABLE,
    },
    PeerState.UNREACHABLE: {
        PeerEvent.REACHED: PeerState.HEALTHY,
    },
}
"""An event that is not listed leaves the state as it is."""


@attrs.frozen
class Rules:
    """How requests treat a peer in one state."""

    name: str
    """The state as operators see it."""
    gets_requests: bool
    """Otherwise its writes become hints, and reads do not ask it."""
    coordinates: bool
    """Otherwise it is the last resort of a node that cannot coordinate itself."""
    is_awaited: bool
    """Writes wait for it as first owner, and reads ask it before the others."""


_RULES: Final = {
    PeerState.HEALTHY: Rules("healthy", gets_requests=True, coordinates=True, is_awaited=True),
    PeerState.SLOW: Rules("slow", gets_requests=True, coordinates=True, is_awaited=False),
    PeerState.SILENT: Rules("silent", gets_requests=True, coordinates=False, is_awaited=False),
    PeerState.TIMED_OUT: Rules("silent", gets_requests=False, coordinates=False, is_awaited=False),
    PeerState.UNREACHABLE: Rules("unreachable", gets_requests=False, coordinates=False, is_awaited=False),
}


@attrs.define(eq=False)
class PeerHealth:
    """The state machine of one peer. Only its methods assign its fields."""

    on_change: Callable[[], None]
    """Invalidates the cached routes."""
    state: PeerState = PeerState.UNREACHABLE
    rules: Rules = _RULES[PeerState.UNREACHABLE]
    is_passed_over: bool = False
    """Other nodes have coordinated its keys, and it has not taken them back yet."""
    is_late: bool = False
    """A request has timed out, or a ping has taken a whole round, since its last answer."""
    _quiet_rounds: int = 0
    """Rounds of pings since its last answer. Counting seconds would hold a pause of this process against it."""

    @property
    def quiet_s(self) -> float:
        """For how long it has left pings unanswered."""
        return self._quiet_rounds * ROUND_S

    @property
    def answers(self) -> bool:
        """False after a second of silence, also on a connection that is blocked."""
        return self._quiet_rounds < _SILENT_ROUNDS

    @property
    def is_doubtful(self) -> bool:
        """Whether it still coordinates, but is about to count as silent."""
        return self._quiet_rounds >= _DOUBTFUL_ROUNDS and self.rules.coordinates

    @property
    def is_stalled(self) -> bool:
        """Whether it still gets requests, but has been quiet for longer than a busy peer would be."""
        return self._quiet_rounds >= _STALLED_ROUNDS and self.rules.gets_requests

    def set_reachable(self, is_reachable: bool) -> None:
        """Record whether messages can be sent to it."""
        self._apply(PeerEvent.REACHED if is_reachable else PeerEvent.LOST)
        if not self.answers:
            self._apply(PeerEvent.FELL_SILENT)

    def set_slow(self, is_slow: bool) -> None:
        """Record whether it stays much slower than the others."""
        self._apply(PeerEvent.SLOWED if is_slow else PeerEvent.SPED_UP)

    def answered(self) -> None:
        """Note an answer of any kind."""
        if self.is_late:
            self.is_late = False
            self._quiet_rounds = 0
            self._apply(PeerEvent.ANSWERED)

    def missed_round(self) -> None:
        """Note that a round has passed while a ping was unanswered."""
        self.is_late = True
        self._quiet_rounds += 1
        if not self.answers:
            self._apply(PeerEvent.FELL_SILENT)
        if self._quiet_rounds >= _TIMEOUT_ROUNDS:
            self._apply(PeerEvent.TIMEOUT)

    def timed_out(self) -> None:
        """Note that a request has timed out."""
        self.is_late = True
        self._apply(PeerEvent.TIMEOUT)

    def handed_back(self) -> None:
        """Let it coordinate again, if its state allows that."""
        if self.is_passed_over and self.rules.coordinates:
            self.is_passed_over = False
            self.on_change()

    def _apply(self, event: PeerEvent) -> None:
        state = _TRANSITIONS[self.state].get(event)
        if state is None:
            return
        self.state = state
        self.rules = _RULES[state]
        self.is_passed_over |= not self.rules.coordinates
        self.on_change()
