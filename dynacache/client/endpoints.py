"""A node's address and its health, as one client sees it."""

from typing import Final

import attrs

from dynacache.errors import UnavailableError
from dynacache.parsing import Address, format_address

FAILURES_BEFORE_AVOIDING: Final = 3
AVOID_FIRST_S: Final = 1.0
AVOID_LONGEST_S: Final = 10.0


class Misdirected(UnavailableError):
    """A connection meant for one node reached another. Nothing was sent, and the endpoint now has a better address."""


@attrs.define(eq=False)
class Endpoint:
    """An address and its health as this client has seen it.

    After `FAILURES_BEFORE_AVOIDING` failures in a row it is avoided for 1 s, doubling to 10 s, and then probed by one
    request at a time. This reacts long before the membership protocol does, and counts for more: a connection that
    answers is used even if its node is reported dead.
    """

    address: Address
    node_id: str | None = None
    """The node at this address, according to the handshake or the member table."""
    alive: bool = True
    """The cluster's opinion of the node."""
    connections: int = 0
    """Open connections that have completed the handshake."""
    failures: int = 0
    """Failures since the last reply."""
    avoided_until_s: float = 0.0
    avoided_for_s: float = 0.0
    probed_until_s: float = 0.0
    silent: bool = False
    """A request has gone unanswered since the last reply, so open connections may be dead."""
    shared: bool = False
    """Different nodes answer at this address."""

    def usable(self, now_s: float) -> bool:
        """Return whether a request sent now is likely to be served."""
        if self.failures:
            return self.avoided_until_s <= now_s and self.alive
        return self.alive or self.connections > 0

    def answered(self) -> None:
        """Record a reply, which clears all failures."""
        self.failures = 0
        self.silent = False
        self.avoided_until_s = self.avoided_for_s = self.probed_until_s = 0.0

    def failed(self, now_s: float, weight: int = 1) -> None:
        """Record a failure. Failures while the endpoint is avoided do not lengthen that period."""
        self.failures += weight
        if self.failures >= FAILURES_BEFORE_AVOIDING and self.avoided_until_s <= now_s:
            self.avoided_for_s = min(max(2 * self.avoided_for_s, AVOID_FIRST_S), AVOID_LONGEST_S)
            self.avoided_until_s = now_s + self.avoided_for_s

    def __str__(self) -> str:
        return format_address(*self.address)
