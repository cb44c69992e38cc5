"""Scans the keys of one namespace, page by page, ordered by partition and then by key.

The cursor holds all the state of a scan, so any node can continue it. A key that every replica holds throughout the
scan is returned exactly once. Expired, deleted and invalidated keys are not returned, and scanning does not count as
a use for eviction.

A page of small partitions is gathered from their owners (``gathering``). Any other page stops before the first
partition whose local replica is incomplete, and a request that starts there is forwarded. A lagging node forwards every
page, and serves it only if no owner that is up to date can be found. A request with a list of partitions is answered
from the local replicas (``wire.partition_pages``). A replica that has evicted keys completes its page from the other
owners (``completion``), unless the caller merges their pages itself.

While a large partition is being sorted the request waits, for at most half its timeout, and then gets an empty page
with the same cursor. The client merges pages of several replicas above level ``one`` (``client.scanning``).

A page with ``FLAG_COUNT`` has only the number of its keys, which the store often knows (``storage.namespace_keys``).

An export page, for backups, has the keys of all namespaces in one partition as nodes name them, and their records.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import pairwise, takewhile
from typing import Any, Final, NamedTuple

import attrs

from dynacache.common.namespaces.names import (
    COLOCATED_LAYOUTS,
    DEFAULT,
    check_prefix,
    layout_of,
    namespace_of,
    user_key,
    with_factor,
    without_factor,
)
from dynacache.common.namespaces.names import prefix as head_of
from dynacache.common.placement.partitions import partitions_of
from dynacache.common.wire.cursors import PAGE_LIMIT_COUNT, pack_cursor, unpack_cursor
from dynacache.common.wire.fields import checked_bytes
from dynacache.common.wire.messages import FLAG_COUNT, FLAG_EXPORT, FLAG_ONE_PARTITION, KEY_LIMIT_BYTES, SCAN, SCANNED
from dynacache.common.wire.partition_pages import PARTITIONS_LIMIT, PartitionPage, partition_pages
from dynacache.common.wire.patterns import compile_pattern, match_cost
from dynacache.common.wire.positions import SCANNED_CURSOR_AT
from dynacache.common.wire.requests import RID_AT, build, field_of, fields_of
from dynacache.config.coordination import CoordinationConfig
from dynacache.core.coordinator.request.ask_once import ask_once
from dynacache.core.coordinator.request.forward import Forwarder
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.coordinator.scan.completion import Completion
from dynacache.core.coordinator.scan.gathering import Window, join_counts, join_pages, plan_window
from dynacache.core.events import ConnectionId, Effects, Message
from dynacache.core.metadata.namespaces import Namespaces
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.jobs import Event, Job, Jobs, Pause
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.namespace_keys import NamespaceKeys, live_record
from dynacache.core.versioning.records.packed import wire
from dynacache.errors import InvalidRequest, NotEnoughReplicas

PAGE_COUNT: Final = 1_000
"""The default number of keys in a page."""

PAGE_LIMIT_BYTES: Final = 1024 * 1024
"""A page is full at this many bytes of keys."""

EXPORT_LIMIT_BYTES: Final = 128 * 1024
"""An export page is full at this many bytes. A larger record is left out, to be read by itself."""

_PARTITIONS_END: Final = 2**31
"""Above every partition, and within what a cursor can name."""

_OWN_KEYS: Final = FLAG_COUNT | FLAG_EXPORT | FLAG_ONE_PARTITION

_COMPLETED_COUNT: Final = 128
"""The most partitions of a page that begins in one with evictions."""

_COMPILE_COST: Final = 4
"""Keys that compiling one byte of a pattern counts as."""

EXAMINED_LIMIT_COUNT: Final = 5_000
"""Keys examined per page, and per turn over all scans. Matching a pattern counts as further keys."""


class ScanRequest(NamedTuple):
    """The fields of a SCAN. A number that was not given is 0."""

    rid: int
    cursor: bytes
    prefix: bytes
    pattern: bytes | None
    limit_count: int
    timeout_ms: int
    flags: int


@attrs.define(eq=False)
class Page:
    """One page while it fills."""

    prefix: bytes
    match: Callable[[bytes], object] | None
    count: int
    now_ms: int
    store: Engine
    keys: list[bytes] = attrs.field(factory=list)
    size_bytes: int = 0
    examined: float = 0
    cost_per_byte: float = 0
    namespace: NamespaceKeys = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self.namespace = NamespaceKeys(self.store, self.prefix, self.now_ms)

    @property
    def key_count(self) -> int:
        """The number of keys that it covers."""
        return len(self.keys)

    @property
    def is_full(self) -> bool:
        """Whether the page has reached one of its limits."""
        return (
            len(self.keys) >= self.count or self.size_bytes >= PAGE_LIMIT_BYTES or self.examined >= EXAMINED_LIMIT_COUNT
        )

    def prepare(self, pattern: bytes | None) -> None:
        """Do the work that precedes the first ``take``."""
        if pattern is not None:
            self.match = compile_pattern(pattern)
            self.cost_per_byte = match_cost(pattern)

    def take(self, partition: int, after: bytes) -> bytes | None:
        """Add a partition's keys after ``after``, and return the last key examined.

        Returns ``after`` while the keys are being sorted, and None at the end of the partition.
        """
        if not self.namespace.most_in(partition):
            return None
        ordered = self.namespace.behind(partition, after)
        if ordered is None:
            return after
        keys, examined = ordered
        self.examined += examined
        for key in keys:
            self.examined += 1 + self.cost_per_byte * len(key)
            is_match = self.match is None or self.match(key if key[0] else user_key(key))
            if is_match and live_record(self.store, partition, key, self.now_ms) is not None:
                self.keys.append(key)
                self.size_bytes += len(key)
            if self.is_full:
                return key
        return None


@attrs.define(eq=False)
class _CountPage(Page):
    """A page whose keys are not sent. It visits only the partitions that the store cannot count."""

    counted: int = 0

    @property
    def key_count(self) -> int:
        return len(self.keys) + self.counted

    def prepare(self, pattern: bytes | None) -> None:
        super().prepare(pattern)
        if pattern is None:
            self.examined += self.namespace.prepare_count()

    def take(self, partition: int, after: bytes) -> bytes | None:
        count = None if after else self.namespace.count_in(partition)
        if count is None:
            return super().take(partition, after)
        self.counted += count
        return None


@attrs.define(eq=False)
class _ExportPage(Page):
    """A page of all namespaces, with records."""

    records: list[bytes | None] = attrs.field(factory=list)

    def take(self, partition: int, after: bytes) -> bytes | None:
        ordered = self.store.key_orders.all_behind(partition, after, self.now_ms, EXPORT_LIMIT_BYTES)
        if ordered is None:
            return after
        keys, examined = ordered
        self.examined += examined
        for key in keys:
            self.examined += 1
            record = live_record(self.store, partition, key, self.now_ms, with_siblings=True)
            if record is not None:
                exported = wire(record) if len(record) <= EXPORT_LIMIT_BYTES else None
                self.keys.append(key)
                self.records.append(exported)
                self.size_bytes += len(key) + len(exported or b"")
            if self.size_bytes >= EXPORT_LIMIT_BYTES or self.is_full:
                return key
        return None


@attrs.define(eq=False)
class Scanner:
    """Serves SCAN."""

    turn: Turn
    cluster: ClusterView
    store: Engine
    jobs: Jobs
    settings: CoordinationConfig
    namespaces: Namespaces
    forwarder: Forwarder
    _counted_effects: Effects | None = None
    """The effects of the turn that is being counted."""
    _examined_in_turn: float = 0

    def serve(self, ticket: Ticket) -> None:
        """Answer with a page, or forward the request. Raises ``DynacacheError``."""
        request = scan_fields(ticket.message)
        longest_ms = self.settings.longest_timeout_ms
        if request.timeout_ms > longest_ms:
            raise InvalidRequest(f"timeout_ms: got {request.timeout_ms}, expected at most {longest_ms}")
        is_plain = (
            not ticket.hops and not request.flags & ~FLAG_COUNT and field_of(ticket.message, "partitions") is None
        )
        if is_plain and (window := self._plan_window(request)):
            self.jobs.start_request(ticket.connection, request.rid, self._gather(ticket, window))
        elif not self._try_page(ticket, may_wait=True):
            self.jobs.start_request(ticket.connection, request.rid, self._wait_for_page(ticket))

    def _plan_window(self, request: ScanRequest) -> Window | None:
        """Return the partitions from which to gather a page, or None if it is served here or forwarded."""
        if not self._has_room():
            return None
        first, _ = unpack_cursor(request.cursor)
        layout, partitions = self._range(request.prefix, first, request.cursor, hops=0)
        first = max(first, partitions.start)
        if first not in partitions:
            return None
        namespace = NamespaceKeys(self.store, _stored(request.prefix, layout), self.turn.now_ms)
        count = None if request.flags & FLAG_COUNT else request.limit_count or PAGE_COUNT
        return plan_window(self.cluster, namespace, partitions, first, count)

    def _gather(self, ticket: Ticket, window: Window) -> Job[None]:
        """Answer with the keys of a window. If nobody has read any of it, serve the request in the ordinary way."""
        request = scan_fields(ticket.message)
        if request.pattern is not None:
            compile_pattern(request.pattern)  # a malformed one is refused before any peer is asked
        count = request.limit_count or PAGE_COUNT
        start = _cursor_in(window.partitions.start, request.cursor)

        def request_for(listed: list[int]) -> list[Any]:
            return self._listed_request(request._replace(limit_count=window.share_of(count, listed)), listed)

        pages: dict[int, PartitionPage] = {}
        answers: list[tuple[list[int], Event[Message]]] = []
        for peer, listed in window.by_peer.items():
            answers.append((listed, self._ask(peer, request_for(listed))))
        if window.local:
            message = request_for(window.local)
            reply = yield from self._completed(message, self._listed_reply(message, hops=0), hops=0)
            pages |= partition_pages(window.local, reply)
        for listed, answer in answers:
            if reply := (yield from answer.wait()):
                pages |= partition_pages(listed, reply)

        if request.flags & FLAG_COUNT:
            page = join_counts(window.partitions, pages, start)
            reply = (SCANNED, request.rid, page.cursor, [], [page.key_count])
        else:
            page = join_pages(window.partitions, pages, start, count, PAGE_LIMIT_BYTES)
            reply = (SCANNED, request.rid, page.cursor, page.keys)
        if page.cursor != start:
            self.turn.counters.scans += 1
            self.turn.effects.send(ticket.connection, reply)
        elif not self._try_page(ticket, may_wait=True):
            yield from self._wait_for_page(ticket)

    def _listed_request(self, request: ScanRequest, listed: list[int]) -> list[Any]:
        """Return the request for the part of a page that lies in some partitions."""
        return build(
            SCAN,
            cursor=_cursor_in(listed[0], request.cursor),
            prefix=request.prefix,
            pattern=request.pattern,
            count=request.limit_count or PAGE_COUNT,
            timeout_ms=self.settings.replica_timeout_ms,
            flags=request.flags,
            partitions=listed,
        )

    def _completion(self, request: ScanRequest, layout: int) -> Completion | None:
        """Return None for a page that has no keys, or only this node's."""
        if request.flags & _OWN_KEYS:
            return None
        stored = partial(_stored, layout=layout)
        return Completion(self.turn, self.cluster, self.store, stored(request.prefix), stored)

    def _completed(self, message: Message, own: Message, hops: int) -> Job[Message]:
        """Return this node's reply to a list of partitions, with the keys that it has evicted."""
        request = scan_fields(message)
        listed = field_of(message, "partitions")
        layout, _ = self._range(request.prefix, listed[0], request.cursor, hops)
        completion = self._completion(request, layout)
        if completion is None:
            return own
        count = min(2 * (request.limit_count or PAGE_COUNT), PAGE_LIMIT_COUNT)  # so that they seldom stop first
        of_peers = request._replace(flags=FLAG_ONE_PARTITION, limit_count=count)

        def ask(peer: ConnectionId, asked: list[int]) -> Event[Message]:
            return self._ask(peer, self._listed_request(of_peers, asked))

        return (yield from completion.complete(listed, own, ask))

    def _answer_listed(self, ticket: Ticket, own: Message) -> Job[None]:
        reply = yield from self._completed(ticket.message, own, ticket.hops)
        self.turn.effects.send(ticket.connection, reply)

    def _answer_joined(self, ticket: Ticket, message: Message, own: Message) -> Job[None]:
        """Answer a request without a list, given this node's reply to ``message``, which has one."""
        request = scan_fields(message)
        listed = field_of(message, "partitions")
        pages = partition_pages(listed, (yield from self._completed(message, own, ticket.hops)))
        page = join_pages(
            range(listed[0], listed[-1] + 1), pages, request.cursor, request.limit_count, PAGE_LIMIT_BYTES
        )
        self.turn.effects.send(ticket.connection, (SCANNED, ticket.message[RID_AT], page.cursor, page.keys))

    def _try_completed_page(self, ticket: Ticket, request: ScanRequest, partitions: range, can_wait: bool) -> bool:
        """As `_try_page`, from a partition in which this node has evicted keys."""
        cluster = self.cluster
        local = takewhile(lambda each: cluster.lists_alone(cluster.routes.route(each)), partitions[:_COMPLETED_COUNT])
        message = self._listed_request(request, list(local))
        own = self._listed_reply(message, ticket.hops)
        if own[SCANNED_CURSOR_AT] == request.cursor and can_wait:
            return False
        self.turn.counters.scans += 1
        self.jobs.start_request(ticket.connection, request.rid, self._answer_joined(ticket, message, own))
        return True

    def _ask(self, peer: ConnectionId, request: list[Any]) -> Event[Message]:
        """Send a request to a peer. The reply is empty if there is none."""
        answer: Event[Message] = Event()
        ask_once(self.cluster, self.jobs.in_flight, peer, request, lambda reply: answer.set(reply or ()))
        return answer

    def _wait_for_page(self, ticket: Ticket) -> Job[None]:
        """Wait until the keys are sorted. After half of the timeout, answer with an empty page."""
        timeout_ms = scan_fields(ticket.message).timeout_ms or self.settings.read_timeout_ms
        until_s = self.turn.now_s + timeout_ms / 1000 / 2
        yield Pause()
        while not self._try_page(ticket, may_wait=self.turn.now_s < until_s):
            yield Pause()

    def _try_page(self, ticket: Ticket, *, may_wait: bool) -> bool:
        """Answer or forward. Return False instead if the cursor would not advance and the request may wait."""
        message = ticket.message
        turn = self.turn
        request = scan_fields(message)
        rid, cursor, prefix, _, _, timeout_ms, flags = request
        can_wait = may_wait and self._has_room()
        if field_of(message, "partitions") is not None:
            reply = self._listed_reply(message, ticket.hops)
            if reply[SCANNED_CURSOR_AT] == cursor and can_wait:
                return False
            turn.counters.scans += 1
            self.jobs.start_request(ticket.connection, rid, self._answer_listed(ticket, reply))
            return True

        partition, after = unpack_cursor(cursor)
        is_export = bool(flags & FLAG_EXPORT)
        is_one_partition = is_export or bool(flags & FLAG_ONE_PARTITION)
        if is_export:
            layout, partitions = self._export_range(partition)
        else:
            layout, partitions = self._range(prefix, partition, cursor, ticket.hops)

        # A client that does not know that the namespace is colocated asks for each partition.
        is_before = partition < partitions.start
        is_skipped = is_before and layout in COLOCATED_LAYOUTS and is_one_partition
        if is_skipped or partition >= partitions.stop:
            next_cursor = pack_cursor(partitions.start) if is_before else b""
            turn.effects.send(ticket.connection, (SCANNED, rid, next_cursor, []))
            return True
        if not cursor or is_before:
            partition = partitions.start
            after = b""
            cursor = pack_cursor(partition)
            message = (*message[:2], cursor, *message[3:])
        if self._must_forward(partition, ticket.hops, is_merged=is_one_partition):
            self.forwarder.forward(ticket, message, timeout_ms or self.settings.read_timeout_ms)
            return True

        completion = self._completion(request, layout)
        if completion is not None and completion.is_needed(partition):
            rest = range(partition, partitions.stop)
            return self._try_completed_page(ticket, request._replace(cursor=cursor), rest, can_wait)
        page = self._new_page(request, layout)
        next_cursor = cursor
        if self._has_budget():
            self._prepare(page, request.pattern)
            after = _stored(after, layout)
            next_cursor = self._fill(page, range(partition, partitions.stop), after, completion, is_one_partition)
            self._examined_in_turn += page.examined
        if next_cursor == cursor and can_wait:
            return False
        turn.counters.scans += 1
        turn.effects.send(ticket.connection, _reply(rid, next_cursor, page, layout))
        return True

    def _listed_reply(self, message: Message, hops: int) -> Message:
        """Return the reply to a request with a list of partitions. Its cursor may not have advanced."""
        request = scan_fields(message)
        first, after = unpack_cursor(request.cursor)
        listed = _checked_list(field_of(message, "partitions"), first, request)
        layout, partitions = self._range(request.prefix, first, request.cursor, hops)
        page = self._new_page(request, layout)
        if not self._has_budget():
            return (SCANNED, request.rid, request.cursor, [], [0])
        self._prepare(page, request.pattern)
        after = _stored(after, layout)
        is_merged = bool(request.flags & FLAG_ONE_PARTITION)
        counts: list[int | None] = []
        for partition in listed:
            last_key = None
            if partition not in partitions:  # the client does not know that the namespace is colocated
                counts.append(0)
            elif self._may_read(partition, is_merged=is_merged):
                earlier_count = page.key_count
                last_key = page.take(partition, after)
                counts.append(page.key_count - earlier_count)
            else:
                counts.append(None)
            after = b""
            if last_key is not None or page.is_full:
                break
        self._examined_in_turn += page.examined
        if last_key is not None:
            cursor = pack_cursor(partition, without_factor(last_key))
        else:
            cursor = pack_cursor(partition + 1) if partition + 1 < partitions.stop else b""
        return (SCANNED, request.rid, cursor, _sent_keys(page, layout), counts)

    def _may_read(self, partition: int, *, is_merged: bool) -> bool:
        route = self.cluster.routes.route(partition)
        return route.complete if is_merged else self.cluster.lists_alone(route)

    def _new_page(self, request: ScanRequest, layout: int) -> Page:
        page_type = _ExportPage if request.flags & FLAG_EXPORT else _CountPage if request.flags & FLAG_COUNT else Page
        count = request.limit_count or PAGE_COUNT
        prefix = _stored(request.prefix, layout)
        return page_type(prefix, match=None, count=count, now_ms=self.turn.now_ms, store=self.store)

    def _prepare(self, page: Page, pattern: bytes | None) -> None:
        page.prepare(pattern)
        self._examined_in_turn += _COMPILE_COST * len(pattern or b"")

    def _has_room(self) -> bool:
        """Return whether another request may wait."""
        return len(self.jobs.in_flight.pending) < self.settings.pending_limit

    def _has_budget(self) -> bool:
        """Return whether scans may examine more keys in this turn."""
        if self._counted_effects is not self.turn.effects:
            self._counted_effects = self.turn.effects
            self._examined_in_turn = 0
        return self._examined_in_turn < EXAMINED_LIMIT_COUNT

    def _must_forward(self, partition: int, hops: int, is_merged: bool) -> bool:
        """Return whether to forward a page. ``is_merged``: the client asks several owners, and merges their pages."""
        route = self.cluster.routes.route(partition)
        if self.cluster.lists_alone(route):
            return False
        if route.complete:
            return not is_merged and bool(route.sources) and hops < self.settings.forward_hops
        if hops or is_merged:
            raise NotEnoughReplicas(f"scan: this node's replica of partition {partition} is incomplete")
        return True

    def _export_range(self, partition: int) -> tuple[int, range]:
        if not self.cluster.routes.placement.has(partition):
            raise NotEnoughReplicas(f"scan: partition {partition} is not known to this node")
        return 0, range(partition, partition + 1)

    def _range(self, prefix: bytes, partition: int, cursor: bytes, hops: int) -> tuple[int, range]:
        """Return the layout and partitions of a prefix's namespace. A forwarding peer has chosen the factor.

        Raises ``NotReady`` if the settings are unknown, because an empty answer would mean an empty namespace.
        """
        namespaces = self.namespaces
        placement = self.cluster.routes.placement
        name = DEFAULT
        if prefix[:1] == b"\0":
            namespaces.require_known()
            name = namespace_of(prefix)
        factor = partition // placement.partition_count if hops and cursor else namespaces.factor(name)
        first = factor * placement.partition_count
        partitions = range(first, first + placement.partition_count)
        is_valid_factor = placement.has(first) and (name or not factor)
        is_valid_cursor = not cursor or partition in partitions
        if not is_valid_factor or not is_valid_cursor:
            raise InvalidRequest(
                f"cursor: got partition {partition}, expected {first} to {partitions.stop - 1}; restart the scan"
            )
        settings = namespaces.named(name)
        layout = layout_of(factor, colocated=settings.colocated, slots=settings.slots)
        return layout, partitions_of(head_of(name, layout), self.cluster.partition_shift)

    def _fill(
        self, page: Page, partitions: range, after: bytes, completion: Completion | None, is_one_partition: bool
    ) -> bytes:
        """Fill a page as far as the local replicas suffice, and return the next cursor."""
        routes = self.cluster.routes
        partition = partitions.start
        while True:
            last_key = page.take(partition, after)
            if last_key is not None:
                if not isinstance(page, _ExportPage):
                    last_key = without_factor(last_key)
                return pack_cursor(partition, last_key)
            partition += 1
            after = b""
            if partition == partitions.stop:
                return b""
            is_page_done = page.is_full or is_one_partition or not routes.route(partition).complete
            if is_page_done or (completion is not None and completion.is_needed(partition)):
                return pack_cursor(partition)


def _cursor_in(partition: int, cursor: bytes) -> bytes:
    """Return a cursor if it points into a partition, or else that of the partition's start."""
    is_resumed = bool(cursor) and unpack_cursor(cursor)[0] == partition
    return cursor if is_resumed else pack_cursor(partition)


def _stored(key: bytes, layout: int) -> bytes:
    """Return a key or prefix as the store names it. An empty one stays empty."""
    return with_factor(key, layout) if key and layout else key


def _sent_keys(page: Page, layout: int) -> list[bytes]:
    if isinstance(page, _CountPage):
        return []
    return [without_factor(key) for key in page.keys] if layout else page.keys


def _reply(rid: int, next_cursor: bytes, page: Page, layout: int) -> Message:
    keys = _sent_keys(page, layout)
    if isinstance(page, _CountPage):
        return (SCANNED, rid, next_cursor, keys, [page.key_count])
    if isinstance(page, _ExportPage):
        return (SCANNED, rid, next_cursor, keys, page.records)
    return (SCANNED, rid, next_cursor, keys)


def _checked_list(listed: Any, first: int, request: ScanRequest) -> Sequence[int]:
    """Return a request's list of partitions. Raises ``InvalidRequest``."""
    if request.flags & FLAG_EXPORT or not request.cursor:
        raise InvalidRequest("scan: partitions: a list needs a cursor, and cannot be exported")
    is_list = type(listed) in (list, tuple) and len(listed) <= PARTITIONS_LIMIT and set(map(type, listed)) == {int}
    is_rising = is_list and all(low < high for low, high in pairwise(listed))
    if not is_rising or listed[0] != first or listed[-1] >= _PARTITIONS_END:
        raise InvalidRequest(
            f"scan: partitions: got {listed!r:.80}, expected up to {PARTITIONS_LIMIT} rising numbers from {first}"
        )
    return list(listed)


def scan_fields(message: Message) -> ScanRequest:
    """Return the fields of a request. The cursor and the pattern are validated by their parsers."""
    cursor, prefix, pattern, count, timeout_ms, flags, *_ = fields_of(message)
    check_prefix(checked_bytes("scan: prefix", prefix, 0, KEY_LIMIT_BYTES))
    for name, value, limit in (
        ("count", count, PAGE_LIMIT_COUNT),
        ("timeout_ms", timeout_ms, 2**31),
        ("flags", flags, 255),
    ):
        is_in_range = type(value) is int and 0 <= value <= limit
        if value is not None and not is_in_range:
            raise InvalidRequest(f"scan: {name}: got {value!r:.80}, expected a whole number from 0 to {limit}")
    return ScanRequest(message[RID_AT], cursor, prefix, pattern, count or 0, timeout_ms or 0, flags or 0)
