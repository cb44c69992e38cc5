"""Serves invalidation by tag, pattern or namespace.

An invalidation is one catalogue entry, an *invalidation marker*: versions with a timestamp up to it are invalid. The
marker must be above everything written before the request, and below everything written after the reply, although
clocks differ:

1. The node asks its peers for their hybrid clocks, which advances its own.
2. It dates the marker and sends it to its peers, which advances theirs.

A member that does not answer is covered by waiting, as in Spanner's commit wait. Before step 2 the node waits until its
clock has passed the time that the member's clock showed at the request. Before the reply it waits until the member's
clock has passed the marker. Both waits follow from the last measured offset of that clock, so they take a few
milliseconds where clocks are synchronised. ``strict=False`` skips step 1 and its wait.

``node.catalogue.markers`` applies markers to the store and keeps their number bounded.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from math import ceil
from typing import Final, Protocol

import attrs

from dynacache.common.namespaces.names import check_name
from dynacache.common.versioning.attachments import TAG_LIMIT_BYTES
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.common.wire.fields import checked_bytes
from dynacache.common.wire.marker_names import FLUSH, PATTERN, TAG, marker_name
from dynacache.common.wire.patterns import PATTERN_LIMIT_BYTES, compile_pattern, whole_prefix
from dynacache.common.wire.replies import Done
from dynacache.common.wire.requests import fields_of
from dynacache.common.wire.rows import build
from dynacache.config.coordination import CoordinationConfig
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.events import ConnectionId, Message
from dynacache.core.metadata.catalogue import Entry
from dynacache.core.node.catalogue.acknowledgements import Finished
from dynacache.core.node.catalogue.invalidation_log import InvalidationLog
from dynacache.core.runtime.in_flight import InFlight, Pending
from dynacache.core.runtime.turn import Turn
from dynacache.errors import DynacacheError, InvalidRequest, Overloaded
from dynacache.types import Level, NodeId

PACED_PER_S: Final = 5_000
"""Invalidations per second that a node starts while it holds more markers than its limits allow."""

_ARGUMENT_LIMIT_BYTES: Final = {FLUSH: 0, TAG: TAG_LIMIT_BYTES, PATTERN: PATTERN_LIMIT_BYTES}


class PeersPort(Protocol):
    """The catalogue protocol (``node.catalogue.sync``)."""

    def poll_clocks(self, finished: Callable[[Collection[NodeId]], None]) -> None:
        """Advance this node's clock past its peers' clocks, then report the members that did not answer."""

    def announce(
        self,
        entries: Sequence[Entry],
        level: int,
        timeout_ms: int,
        silent: Collection[NodeId],
        finished: Callable[[DynacacheError | None, Collection[NodeId]], None],
    ) -> None:
        """Replicate entries, then report the outcome and the members that have not acknowledged them."""


class MarkersPort(Protocol):
    """The markers of this node (``node.catalogue.markers``)."""

    @property
    def is_over_limit(self) -> bool:
        """Whether markers are waiting to be retired."""

    def patterns(self, namespace: bytes) -> Mapping[bytes, int]:
        """Return the markers of the patterns that are in force, except prefix patterns."""

    def entries_for(self, name: bytes, stamp: int) -> list[Entry]:
        """Return the catalogue entries that make a new marker known."""


@attrs.frozen
class Invalidation:
    """A validated request. ``argument`` is the tag or the pattern; ``entries`` are replicated with the marker."""

    kind: int
    namespace: bytes
    argument: bytes
    level: int
    timeout_ms: int
    strict: bool = True
    entries: Sequence[Entry] = ()


@attrs.define(eq=False)
class _Timer(Pending):
    resume: Callable[[], None]

    def overdue(self) -> None:
        self.resume()


@attrs.define(eq=False)
class Invalidator:
    """Dates and replicates markers. ``clock_offset_ms`` bounds how far a member's clock is ahead of this node's."""

    turn: Turn
    in_flight: InFlight
    settings: CoordinationConfig
    peers: PeersPort
    markers: MarkersPort
    clock_offset_ms: Callable[[NodeId], tuple[float, float]]
    log: InvalidationLog = attrs.field(factory=InvalidationLog)
    _next_start_s: float = 0.0

    def serve(self, ticket: Ticket) -> None:
        """Serve INVALIDATE. Raises ``DynacacheError`` with nothing changed."""
        request_id = ticket.message[1]
        request = parse_invalidation(ticket.message, self.settings)
        self.start(request, partial(self._reply, ticket.connection, request_id))

    def start(self, request: Invalidation, finished: Finished) -> None:
        """Begin an invalidation, and call ``finished`` once. Raises ``DynacacheError`` with nothing changed."""
        self._require_room(request)
        self.in_flight.require_room()
        delay_ms = self._pace_ms(request)
        position = self.log.begin(request.kind, request.namespace, request.argument, self.turn.now_s)

        def finish(error: DynacacheError | None) -> None:
            self.log.finish(position)
            finished(error)

        self._after(delay_ms, partial(self._poll_clocks, request, finish))

    def statistics(self) -> dict[str, int]:
        """Return counters."""
        return {"invalidations": self.log.count}

    def _poll_clocks(self, request: Invalidation, finished: Finished) -> None:
        """Step 1: advance this node's clock past the time that every member's clock shows now."""
        requested_ms = self.turn.wall_ms

        def polled(silent: Collection[NodeId]) -> None:
            bounds = map(self.clock_offset_ms, silent)
            fastest_ms = max((requested_ms + most_ms for _, most_ms in bounds), default=0)
            self._after(fastest_ms - self.turn.now_ms, partial(self._publish, request, finished, silent))

        if request.strict:
            self.peers.poll_clocks(polled)
        else:
            polled(())

    def _publish(self, request: Invalidation, finished: Finished, silent: Collection[NodeId]) -> None:
        """Step 2: date the marker and replicate it."""
        stamp = self.turn.timestamp()

        def announced(error: DynacacheError | None, unaware: Collection[NodeId]) -> None:
            if error is not None or not unaware:
                finished(error)
                return
            self._after(self._commit_wait_ms(stamp, unaware), partial(finished, None))

        try:
            self._require_room(request)  # other requests may have taken it meanwhile
            name = marker_name(request.kind, request.namespace, request.argument)
            entries = self.markers.entries_for(name, stamp)
            self.peers.announce([*request.entries, *entries], request.level, request.timeout_ms, silent, announced)
        except DynacacheError as refusal:
            finished(refusal)

    def _commit_wait_ms(self, stamp: int, members: Collection[NodeId]) -> float:
        """Return the time until the clocks of ``members`` have passed a timestamp."""
        bounds = map(self.clock_offset_ms, members)
        slowest_ms = self.turn.wall_ms + min(least_ms for least_ms, _ in bounds)
        return min(milliseconds(stamp) - slowest_ms, 2 * self.turn.clock.max_skew_ms)

    def _reply(self, connection: ConnectionId, request_id: int, error: DynacacheError | None) -> None:
        if error is None:
            self.turn.effects.send(connection, build(Done, rid=request_id, applied=True))
        else:
            self.turn.fail(connection, request_id, error)

    def _after(self, delay_ms: float, resume: Callable[[], None]) -> None:
        if delay_ms > 0:
            self.in_flight.add(_Timer(resume), ceil(delay_ms))
        else:
            resume()

    def _pace_ms(self, request: Invalidation) -> int:
        """Return how long a request must wait so that markers are not created faster than they can be retired."""
        if not self.markers.is_over_limit:
            return 0
        start_s = max(self._next_start_s, self.turn.now_s)
        delay_ms = int((start_s - self.turn.now_s) * 1000)
        if 2 * delay_ms > request.timeout_ms:
            raise Overloaded(f"too many invalidations are waiting; this node starts {PACED_PER_S} per second")
        self._next_start_s = start_s + 1 / PACED_PER_S
        return delay_ms

    def _require_room(self, request: Invalidation) -> None:
        """Raise unless a pattern is valid and within the limit; every pattern in force slows down reads and writes."""
        if request.kind != PATTERN or whole_prefix(request.argument) is not None:
            return
        compile_pattern(request.argument)
        active = self.markers.patterns(request.namespace)
        limit = self.settings.pattern_epochs_limit
        if len(active) >= limit and request.argument not in active:
            raise Overloaded(
                f"pattern: {len(active)} invalidated patterns of this namespace are in force, the limit is {limit};"
                " retry in a few seconds, or use a tag or a prefix pattern such as user:7:*"
            )


def _check_argument(kind: int, argument: object) -> None:
    """Raise ``InvalidRequest`` unless a tag or pattern has a valid length. A flush takes an empty argument."""
    least_bytes = 0 if kind == FLUSH else 1
    checked_bytes("pattern" if kind == PATTERN else "tag", argument, least_bytes, _ARGUMENT_LIMIT_BYTES[kind])


def parse_invalidation(message: Message, settings: CoordinationConfig) -> Invalidation:
    """Validate an INVALIDATE message. Raises ``InvalidRequest``."""
    kind, namespace, argument, level, timeout_ms, strict = fields_of(message)
    if kind not in (FLUSH, TAG, PATTERN):
        raise InvalidRequest(f"invalidate: kind: got {kind!r:.80}, expected {TAG}, {PATTERN} or {FLUSH}")
    namespace = namespace or b""
    argument = argument or b""
    if type(namespace) is not bytes:
        raise InvalidRequest(f"namespace: got {namespace!r:.80}, expected the bytes of a name")
    check_name(namespace.decode("utf-8", "backslashreplace"))
    _check_argument(kind, argument)
    level = level or settings.default_write_level
    timeout_ms = timeout_ms or settings.write_timeout_ms
    if level == Level.STRONG:
        raise InvalidRequest("level: got strong, which invalidations do not support; use strict_quorum or all")
    if type(level) is not int or not Level.ONE <= level <= Level.ALL:
        raise InvalidRequest(f"level: got {level!r:.80}, expected one, quorum, strict_quorum or all")
    if type(timeout_ms) is not int or not 0 < timeout_ms <= settings.longest_timeout_ms:
        raise InvalidRequest(f"timeout_ms: got {timeout_ms!r:.80}, expected 1 to {settings.longest_timeout_ms}")
    return Invalidation(kind, namespace, argument, level=level, timeout_ms=timeout_ms, strict=strict is not False)
