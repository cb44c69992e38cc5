"""The client's circuit breaker: decides when calls stop waiting for a cluster that is down.

An unanswered call is only a reason for suspicion. Its timeout may have been tiny, this process may have been too busy
to read the reply, or other nodes may be fine. So the breaker opens only when a call has failed for good and probes of
every address have failed too. Any answer, to a probe or to a call, closes it.

`dynacache.client.io.pinger` sends the probes.

While all addresses refuse, a call still tries each once, so the first call after a restart succeeds. While any address
hangs, a call fails without being sent. A cancelled call does not count as failed. Subscriptions keep reconnecting
whatever the breaker's state.
"""

import enum
import math
from collections.abc import Collection
from typing import Final

import attrs

from dynacache.client.calls import Call
from dynacache.errors import AuthenticationFailed, NotReady, RequestError

EVIDENCE_TTL_S: Final = 2.0
"""Older probe results do not count, so that a process that was suspended or forked does not act on a past outage."""


class Outage(enum.Enum):
    """How an address, or the whole cluster, fails."""

    REFUSING = enum.auto()
    """Attempts fail quickly. Calls still try each address once, so the first call after a restart succeeds."""
    SILENT = enum.auto()
    """Attempts have to wait. Calls fail without being sent."""


def is_unanswered(call: Call[object]) -> bool:
    """Return whether a call's error says that its attempt found no serving node."""
    if call.reply is not None:
        return isinstance(call.error, NotReady)
    return call.error is not None and not isinstance(call.error, RequestError | AuthenticationFailed)


@attrs.define
class Breaker:
    """What calls and probes have found since the last answer. Times are monotonic seconds."""

    silence_s: float
    """A shorter silence is not an outage."""
    is_suspicious: bool = False
    """An attempt went unanswered. While this is false, there are no probes and calls skip the breaker."""
    _since_s: float = math.inf
    """When the first unanswered call began."""
    _has_failed_call: bool = False
    _found: Outage | None = None
    _found_s: float = -math.inf

    def unanswered(self, began_s: float, *, is_final: bool) -> None:
        """Record an unanswered attempt of a call. ``is_final`` if the call is not retried."""
        if not self.is_suspicious:
            self._since_s = began_s
            self.is_suspicious = True
        self._has_failed_call |= is_final

    def answered(self) -> None:
        """Record an answer from any node."""
        self._found = None
        self._has_failed_call = False
        self.is_suspicious = False

    def probed(self, results: Collection[Outage | None], now_s: float) -> None:
        """Record the latest probe result of each address; None where there is none yet."""
        if self.is_suspicious and None not in results:
            self._found = Outage.SILENT if Outage.SILENT in results else Outage.REFUSING
            self._found_s = now_s

    def outage(self, now_s: float) -> Outage | None:
        """Return the kind of outage if the breaker is open, and None if it is closed."""
        if not self._has_failed_call or now_s - self._found_s > EVIDENCE_TTL_S:
            return None
        if self._found is Outage.SILENT and now_s - self._since_s < self.silence_s:
            return None
        return self._found

    def is_deciding(self, now_s: float) -> bool:
        """Return whether the breaker lacks only the results of the first probes to open."""
        return self._has_failed_call and self._found is None and now_s - self._since_s >= self.silence_s
