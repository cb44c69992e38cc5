"""Validates an atomic batch and passes it to the updater, or forwards it.

A batch holds sets, deletes, touches, increments and collection changes on distinct keys of one partition, which keys
with the same hash tag share. Each replica applies all of it or nothing. Repair, however, works key by key, and both
sides of a network partition may accept conflicting batches.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Final

from dynacache.config.coordination import CoordinationConfig
from dynacache.coordinator.cluster_view import ClusterView
from dynacache.coordinator.dispatch.forward import Forwarder
from dynacache.coordinator.dispatch.key_order import FORWARDED, WRITING, KeyOrder
from dynacache.coordinator.dispatch.requests import NO_STRONG_LEVEL, Request
from dynacache.coordinator.read.sessions import follow
from dynacache.coordinator.turn import Turn
from dynacache.coordinator.update.operations import Update
from dynacache.coordinator.update.read_policy import needs_first_owner
from dynacache.coordinator.update.updater import Job, Updater
from dynacache.errors import InvalidRequest, LevelNotAvailable
from dynacache.events import ConnectionId, Message
from dynacache.namespaces.names import without_factor
from dynacache.types import Level
from dynacache.versioning.marks import parse_mark
from dynacache.wire.messages import BATCH_LIMIT_COUNT
from dynacache.wire.requests import ACCUMULATING, fields_of, keys_of

_RID: Final = 0
"""The request id given to the requests inside a batch."""


@dataclass(eq=False, slots=True)
class Batcher:
    """Serves BATCH. ``read_request`` is the gate's parser for one of its requests."""

    turn: Turn
    cluster: ClusterView
    settings: CoordinationConfig
    key_order: KeyOrder
    updater: Updater
    forwarder: Forwarder
    read_request: Callable[[Message, int], tuple[Message, Request]]

    def serve(self, connection: ConnectionId, message: Message, hops: int, follows: bool) -> None:
        """Begin a batch or forward it; always forward one that ``follows`` a forwarded request. Raises
        ``DynacacheError`` with nothing changed."""
        rid, items, level, timeout_ms, seen = _fields(message)
        read = [self.read_request((item[0], _RID, *item[1:]), hops) for item in items]
        requests = [request for _, request in read]
        level = level or max(request.level for request in requests)
        timeout_ms = timeout_ms or self.settings.write_timeout_ms
        if level == Level.STRONG:
            raise LevelNotAvailable(NO_STRONG_LEVEL)
        if not 0 < level < Level.STRONG or timeout_ms > self.settings.longest_timeout_ms:
            expected = f"levels 1 to {int(Level.ALL)} and at most {self.settings.longest_timeout_ms} ms"
            raise InvalidRequest(f"batch: got level {level} and {timeout_ms} ms, expected {expected}")
        requests = [
            replace(each, level=level, timeout_ms=timeout_ms, seen=seen if each.operation in ACCUMULATING else None)
            for each in requests
        ]
        updates = [self.updater.operations.prepare(request) for request in requests]
        _check_keys(updates)
        route = self.cluster.routes.route(updates[0].partition)
        defers = any(map(needs_first_owner, requests)) and self.forwarder.earlier_owners(updates[0].partition, hops)
        if follows or defers or not route.coordinates:
            placed = [(item[0], *item[2:]) for item, _ in read]
            self.forwarder.forward(connection, (message[0], rid, placed, level, timeout_ms, seen), timeout_ms, hops)
            self.key_order.begin(connection, rid, keys_of(message), FORWARDED)
            return
        self.key_order.begin(connection, rid, keys_of(message), WRITING)
        if seen is not None:
            follow(self.turn, seen)
        self.updater.writer.check(route, level)
        self.turn.counters.writes += len(updates)
        self.updater.run(Job(connection, rid, updates, is_batch=True, has_session=seen is not None), route)


def _fields(message: Message) -> tuple[int, list[list[Any]], int, int, bytes | None]:
    """Return (rid, requests, level, timeout_ms, seen). The requests themselves are not validated."""
    items, level, timeout_ms, seen = fields_of(message)
    if type(items) not in (list, tuple) or not 0 < len(items) <= BATCH_LIMIT_COUNT:
        raise InvalidRequest(f"batch: got {items!r:.80}, expected a list of 1 to {BATCH_LIMIT_COUNT} requests")
    if not all(type(item) in (list, tuple) and len(item) > 1 for item in items):
        raise InvalidRequest("batch: expected every request as a list of its kind and fields, without a request id")
    if type(level) is not int or type(timeout_ms) is not int or timeout_ms < 0:
        raise InvalidRequest(f"batch: got level {level!r:.40} and timeout_ms {timeout_ms!r:.40}, expected numbers")
    if seen is not None:
        parse_mark(seen)
    return message[1], list(items), level, timeout_ms, seen


def _check_keys(requests: list[Update]) -> None:
    """Raise ``InvalidRequest`` unless the keys are distinct and in one partition."""
    first = requests[0]
    seen: set[bytes] = set()
    for each in requests:
        key = each.request.key
        if each.partition != first.partition:
            raise InvalidRequest(
                f"batch: {_shown(first)} and {_shown(each)} are in different partitions; the keys of a batch must"
                " begin with the same hash tag, such as {user:7}:cart and {user:7}:profile"
            )
        if key in seen:
            raise InvalidRequest(f"batch: got {_shown(each)} twice, expected every key once")
        seen.add(key)


def _shown(update: Update) -> str:
    key = without_factor(update.request.key)
    return repr(key if key[0] else key[2 + key[1] :])[:100]
