"""A node's address and its health, as one client sees it."""

from typing import Final

import attrs

from dynacache.common.parsing import Address, format_address
from dynacache.errors import UnavailableError

FAILURES_BEFORE_AVOIDING: Final = 3
AVOID_FIRST_S: Final = 1.0
AVOID_LONGEST_S: Final = 10.0
PROBE_S: Final = 1.0
"""How long one probe of an avoided endpoint may take before the next is sent."""


class Misdirected(UnavailableError):
    """A connection meant for one node reached another. Nothing was sent, and the endpoint now has a better address."""


@attrs.define(eq=False)
class Endpoint:
    """An address and its health as this client has seen it. Only its own methods change its health.

    After `FAILURES_BEFORE_AVOIDING` failures in a row it is avoided for 1 s, doubling to 10 s, and then probed by one
    request at a time. This reacts long before the membership protocol does, and counts for more: a node that is
    reported dead is used once it has answered again.
    """

    address: Address
    node_id: str | None = None
    """The node at this address, according to the handshake or the member table."""
    alive: bool = True
    """The cluster's opinion of the node."""
    is_dead: bool = False
    """The cluster has declared it dead, and does not just suspect it."""
    has_crashed: bool = False
    """It was declared dead without having announced a stop."""
    must_answer: bool = False
    """It has not answered since it was declared dead, so open connections prove nothing."""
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
    quiet_s: float = 0.0
    """How long pings have gone unanswered."""
    is_isolated: bool = False
    """The node itself reports that it reaches only a minority."""
    is_slow: bool = False
    """Another node reports that it is much slower than the rest."""
    is_preferred: bool = attrs.field(init=False)
    """Nothing is known against it, so it gets the calls for which it is the first owner without any ranking."""

    def __attrs_post_init__(self) -> None:
        self._summarize()

    def usable(self, now_s: float) -> bool:
        """Return whether a request sent now is likely to be served."""
        if self.failures:
            return self.avoided_until_s <= now_s and self.alive
        return self.alive or (self.connections > 0 and not self.must_answer)

    def may_be_back(self, now_s: float) -> bool:
        """Return whether all that is known against it is out of date."""
        is_in_trouble = self.silent or self.quiet_s or self.is_slow or self.is_isolated
        return self.usable(now_s) and not is_in_trouble

    @property
    def is_untested(self) -> bool:
        """Whether it is reported dead, and nothing has shown since whether its open connections still work."""
        return self.must_answer and self.connections > 0 and not self.failures

    def answered(self) -> None:
        """Record a reply, which clears all failures."""
        self.failures = 0
        self.silent = False
        self.must_answer = False
        self.avoided_until_s = self.avoided_for_s = self.probed_until_s = self.quiet_s = 0.0
        self._summarize()

    def reported(self, now_s: float, *, alive: bool, is_slow: bool, is_isolated: bool, is_dead: bool = False) -> None:
        """Record the node's state according to a pushed topology."""
        if alive and not self.alive:
            self.avoided_until_s = min(self.avoided_until_s, now_s)
        if is_dead != self.is_dead:
            self.is_dead = self.must_answer = is_dead
        self.alive = alive
        self.is_slow = is_slow
        self.is_isolated = is_isolated
        self._summarize()

    def is_avoided(self, now_s: float, *, may_test: bool, is_repeatable: bool) -> bool:
        """Return whether a call should come here only as a last resort. After a backoff, one call tests the node.

        A call that cannot be repeated does not test a connection that stopped answering. It may test a new one, which
        fails with nothing sent.
        """
        if not self.usable(now_s):
            return True
        if self.failures < FAILURES_BEFORE_AVOIDING:
            return False
        is_safe = is_repeatable or not (self.silent and self.connections)
        return not (may_test and is_safe and self.probed_until_s <= now_s)

    def failed(self, now_s: float, weight: int = 1) -> None:
        """Record a failure. Failures while the endpoint is avoided do not lengthen that period."""
        self.failures += weight
        self.is_preferred = False
        if self.failures >= FAILURES_BEFORE_AVOIDING and self.avoided_until_s <= now_s:
            self.avoided_for_s = min(max(2 * self.avoided_for_s, AVOID_FIRST_S), AVOID_LONGEST_S)
            self.avoided_until_s = now_s + self.avoided_for_s

    def unanswered(self, now_s: float) -> None:
        """Record a request that was sent and got no reply."""
        self.silent = True
        self.failed(now_s)

    def connected(self) -> None:
        """Count a connection that has completed its handshake."""
        self.connections += 1

    def disconnected(self) -> None:
        """Count the end of such a connection."""
        self.connections -= 1

    def ping_waited(self, waited_s: float) -> None:
        """Add to the time for which pings have gone unanswered."""
        self.quiet_s += waited_s

    def ping_ended(self) -> None:
        """Record that a ping was answered, refused or cancelled."""
        self.quiet_s = 0.0

    def fell_silent(self, now_s: float) -> None:
        """Avoid a node that answers no pings. They test it, so no call does."""
        self.silent = True
        self.begin_probe(now_s)
        if self.failures < FAILURES_BEFORE_AVOIDING:
            self.failed(now_s, FAILURES_BEFORE_AVOIDING)

    def begin_probe(self, now_s: float) -> None:
        """Keep other calls away while one request tests the node."""
        self.probed_until_s = now_s + PROBE_S

    def doubt_failures(self, now_s: float) -> None:
        """Avoid a failed node only as one that is being tested, because the last news of it is of unknown age."""
        if self.avoided_until_s > now_s:
            self.end_backoff()
            self.begin_probe(now_s)

    def end_backoff(self) -> None:
        """Let the next call test the node."""
        self.avoided_until_s = self.probed_until_s = 0.0

    def _summarize(self) -> None:
        self.is_preferred = self.alive and not (self.failures or self.is_slow or self.is_isolated)

    def __str__(self) -> str:
        return format_address(*self.address)
