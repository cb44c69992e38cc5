"""Counts every client request by operation, and follows a sample of them from arrival to reply.

A sampled request gives its latency, and its namespace and outcome. It is weighted by the number of messages since the
previous sample. The gap grows with the load, so a quiet node follows every request and a busy one spends a fixed time
per second. Gaps vary, because a fixed one would keep hitting the same position of a repeating pipeline.

Requests that can take long by their nature are all followed, without a weight, so that the slow log misses none.
"""

import math
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import attrs

from dynacache.common.datatypes.operations import OPERATIONS, is_read
from dynacache.common.events import ConnectionId, Message
from dynacache.common.namespaces.names import split, user_key
from dynacache.common.wire.messages import (
    BATCH,
    CALL,
    DELETE,
    ERROR,
    FLAG_UNCOUNTED,
    GET,
    GET_HITS,
    HIT_MISSED,
    HITS,
    INVALIDATE,
    MISS,
    RESULT,
    SCAN,
    SET,
    TRANSACT,
    VALUE,
    WRITE_MANY,
)
from dynacache.common.wire.requests import KEY_AT, REQUESTS, RID_AT, position
from dynacache.core.observability.activity import COLLECTION_READS, ERRORS, HIT_GETS, MISSED_GETS, OTHER_REQUESTS
from dynacache.core.observability.latency import bucket_of, merged
from dynacache.core.observability.recent import Recent
from dynacache.errors import InvalidRequest

SAMPLES_PER_TICK: Final = 500
"""Up to this many messages between two ticks are all sampled. Of more, about this many are."""
FOLLOWED_LIMIT: Final = 1_024
"""Samples of one connection that wait for their reply. Further ones are skipped."""
DEFAULT_LABEL: Final = "(default)"
OTHER_LABEL: Final = "(other)"

_COLLECTION_READ: Final = 0.5
"""Stands for a CALL that reads. No message has this kind, as kinds are integers."""
_OPERATIONS: Final[dict[float, str]] = {kind: row.metric for kind, row in REQUESTS.items() if row.metric}
_OPERATIONS[_COLLECTION_READ] = "collection_read"
READ_OPERATIONS: Final = ("get", "collection_read", "scan")
KEY_OPERATIONS: Final = tuple(name for name in _OPERATIONS.values() if name not in ("scan", "invalidate"))
"""The operations that are expected to be fast."""
_ALWAYS_TIMED: Final = frozenset((_COLLECTION_READ, BATCH, INVALIDATE, SCAN, TRANSACT))
_OUTCOMES: Final = {VALUE: "hit", HITS: "hit", MISS: "miss", ERROR: "error"}
_FIGURES: Final = {("get", "hit"): HIT_GETS, ("get", "miss"): MISSED_GETS, ("collection_read", "ok"): COLLECTION_READS}
_CALL_AT: Final = position(CALL, "call")
_FLAGS_AT: Final = position(GET, "flags")
_BATCHED_KEY_AT: Final = KEY_AT - 1
"""An operation in a batch has no request id."""
_WRITE_MANY_FIELDS: Final = position(WRITE_MANY, "values") + 1
_WEYL: Final = 0x9E3779B9


@attrs.define
class Sample:
    """A request that is followed until its reply."""

    operation: str
    namespace: str | None
    """None if its outcome is not counted."""
    weight: int
    arrived_s: float
    connection: ConnectionId = 0
    message: Message | None = None
    """None for a direct read, which waits for nothing."""

    def describe(self) -> tuple[list[bytes], list[bytes]]:
        """Return the words and the qualified keys for the slow log. Values are left out."""
        assert self.message is not None
        name = self.operation
        if self.message[0] == CALL and len(self.message) > _CALL_AT:
            number = self.message[_CALL_AT]
            name = OPERATIONS[number].name if type(number) is int and number in OPERATIONS else name
        key = _key_of(self.message) if self.operation in KEY_OPERATIONS else None
        keys = [] if key is None else [key]
        return [name.upper().encode(), *map(user_key, keys)], keys


@attrs.define(eq=False)
class RequestMeter:
    """The request metrics of one node. Call `tick` once a second."""

    namespace_limit: int
    slow_s: float = math.inf
    on_slow: Callable[[Sample, float], None] = lambda sample, latency_s: None
    """Takes each followed request that took at least ``slow_s``."""
    followed: dict[ConnectionId, dict[int, Sample]] = attrs.field(factory=dict, init=False)
    """Samples that wait for their reply, by request id."""
    latency: dict[str, list[int]] = attrs.field(init=False)
    latency_sum_s: dict[str, float] = attrs.field(init=False)
    outcomes: Counter[tuple[str, str]] = attrs.field(factory=Counter, init=False)
    """Requests by namespace label and outcome."""
    activity: Recent[str] = attrs.field(factory=Recent, init=False)
    """Recent requests by namespace. The node adds its own figures, and keeps the time."""
    counts: dict[float, int] = attrs.field(factory=lambda: dict.fromkeys(_OPERATIONS, 0), init=False)
    _labelled: set[str] = attrs.field(factory=set, init=False)
    countdown: int = attrs.field(default=1, init=False)
    _gap: int = attrs.field(default=1, init=False)
    _weyl: int = attrs.field(default=0, init=False)
    _seen: int = attrs.field(default=0, init=False)
    _seen_before: int = attrs.field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        self.latency = {name: merged(()) for name in _OPERATIONS.values()}
        self.latency_sum_s = dict.fromkeys(_OPERATIONS.values(), 0.0)

    def requests(self) -> dict[str, int]:
        """Return the exact number of requests of each operation."""
        return {name: self.counts[kind] for kind, name in _OPERATIONS.items()}

    def arrived(self, connection: ConnectionId, messages: Sequence[Message], now_s: float) -> None:
        """Count the messages of one read from a client."""
        counts = self.counts
        gets = 0
        sets = 0
        for message in messages:
            if (kind := message[0]) == GET:
                gets += 1
            elif kind == SET:
                sets += 1
            elif kind in counts:
                if kind == CALL:
                    kind = _kind_of(message)
                counts[kind] += 1
                if kind in _ALWAYS_TIMED and len(self.followed.get(connection, ())) < FOLLOWED_LIMIT // 2:
                    self._follow(connection, message, _OPERATIONS[kind], now_s, weight=0)
            elif kind == GET_HITS:  # always followed, because only its reply tells how many gets it stands for
                self._follow(connection, message, _OPERATIONS[GET], now_s, self._gap)
            elif kind == WRITE_MANY and len(message) >= _WRITE_MANY_FIELDS:
                _, _, keys, values = message[:_WRITE_MANY_FIELDS]
                if type(keys) is list:
                    single = DELETE if values is None else SET
                    counts[single] += len(keys)
                    self._follow(connection, message, _OPERATIONS[single], now_s, len(keys))
        if gets:
            counts[GET] += gets
        if sets:
            counts[SET] += sets
        self.countdown -= len(messages)
        while self.countdown <= 0 and messages:
            message = messages[max(self.countdown - 1, -len(messages))]  # an exception may have left it too low
            self._follow(connection, message, _OPERATIONS.get(_kind_of(message)), now_s, self._gap)
            self._draw_gap()

    def answered(self, sends: Mapping[ConnectionId, Sequence[Message]]) -> list[Sample]:
        """Find the samples that a turn answers. Pass them to `sent` once the replies are written."""
        found = []
        for connection in self.followed.keys() & sends.keys():
            samples = self.followed[connection]
            for reply in sends[connection]:
                rid = reply[RID_AT]
                if type(rid) is int and rid in samples:
                    sample = samples.pop(rid)
                    kind = reply[0]
                    if kind == HITS:
                        sample.weight, missed = _hits_and_misses(reply)
                        self.counts[GET] += sample.weight + missed
                        self._count_outcome(sample, "miss", missed)
                    found.append(sample)
                    self._count_outcome(sample, _OUTCOMES.get(kind, "ok"), sample.weight)
                    if not samples:
                        del self.followed[connection]
                        break
        return found

    def sent(self, samples: Sequence[Sample], now_s: float) -> None:
        """Record the latency of answered samples."""
        for sample in samples:
            latency_s = now_s - sample.arrived_s
            self.latency[sample.operation][bucket_of(latency_s)] += sample.weight
            self.latency_sum_s[sample.operation] += sample.weight * latency_s
            if latency_s >= self.slow_s and sample.message is not None:
                self.on_slow(sample, latency_s)

    def count_direct(self, message: Message, reply: Message, arrived_s: float, clock: Callable[[], float]) -> None:
        """Count a GET, a GET_HITS or a read of a collection that has been answered without a turn."""
        kind = reply[0]
        if kind == RESULT:
            self._count_collection_read(message, arrived_s, clock)
            return
        if kind == HITS:
            hits, missed = _hits_and_misses(reply)
            count = hits + missed
        else:
            missed = kind == MISS
            count = 1
        self.counts[GET] += count
        self.countdown -= count
        if self.countdown <= 0 and count:
            self.sample_direct(message, missed / count, arrived_s, clock)

    def sample_direct(self, message: Message, miss_share: float, arrived_s: float, clock: Callable[[], float]) -> None:
        """Record the latency and outcome of the direct read that has used up ``countdown``."""
        weight = self._take_weight()
        sample = Sample(_OPERATIONS[GET], _namespace_of(message), weight, arrived_s)
        self.sent([sample], clock())
        missed_weight = round(weight * miss_share)
        self._count_outcome(sample, "hit", weight - missed_weight)
        self._count_outcome(sample, "miss", missed_weight)

    def _count_collection_read(self, message: Message, arrived_s: float, clock: Callable[[], float]) -> None:
        self.counts[_COLLECTION_READ] += 1
        self.countdown -= 1
        if self.countdown <= 0:
            sample = Sample(_OPERATIONS[_COLLECTION_READ], _namespace_of(message), self._take_weight(), arrived_s)
            self.sent([sample], clock())
            self._count_outcome(sample, "ok", sample.weight)

    def _count_outcome(self, sample: Sample, outcome: str, weight: int) -> None:
        if weight and sample.namespace is not None:
            self.outcomes[self.label(sample.namespace), outcome] += weight
            figure = ERRORS if outcome == "error" else _FIGURES.get((sample.operation, outcome), OTHER_REQUESTS)
            self.activity.add(sample.namespace, figure, weight)

    def _take_weight(self) -> int:
        """Renew a ``countdown`` that is used up, and return how many requests the sample stands for."""
        weight = 0
        while self.countdown <= 0:
            weight += self._gap
            self._draw_gap()
        return weight

    def tick(self, connections: Mapping[ConnectionId, object]) -> None:
        """Adapt the gap to the load, and forget the samples of connections that are not among ``connections``."""
        self._seen_before = self._seen
        self._seen = 0
        if self._seen_before < self._gap:  # the load has gone: do not let a long gap hide what follows
            self._gap = self.countdown = 1
        for connection in self.followed.keys() - connections.keys():
            del self.followed[connection]

    def label(self, namespace: str) -> str:
        """Return a namespace's label. The first ``namespace_limit`` names keep their own, and the rest share one."""
        if not namespace:
            return DEFAULT_LABEL
        if len(self._labelled) < self.namespace_limit:
            self._labelled.add(namespace)
        return namespace if namespace in self._labelled else OTHER_LABEL

    def _follow(
        self, connection: ConnectionId, message: Message, operation: str | None, now_s: float, weight: int
    ) -> None:
        if operation is None or len(message) <= KEY_AT:
            return
        rid = message[RID_AT]
        if type(rid) is not int or not rid:
            return
        samples = self.followed.setdefault(connection, {})
        if len(samples) < FOLLOWED_LIMIT:
            namespace = _namespace_of(message) if operation in KEY_OPERATIONS and not _is_uncounted(message) else None
            samples[rid] = Sample(operation, namespace, weight, now_s, connection, message)

    def _draw_gap(self) -> None:
        self._seen += self._gap
        spread = 2 * (max(self._seen, self._seen_before) // SAMPLES_PER_TICK) + 1
        self._weyl = self._weyl + _WEYL & 0xFFFFFFFF
        self._gap = 1 + (self._weyl * spread >> 32)
        self.countdown += self._gap


def _namespace_of(message: Message) -> str | None:
    """Return the namespace of an unchecked request's first key, or None."""
    key = _key_of(message)
    return None if key is None else split(key)[0]


def _key_of(message: Message) -> bytes | None:
    """Return an unchecked request's first key, or None if that is malformed."""
    kind = message[0]
    try:
        key = message[KEY_AT]
        if kind == BATCH:
            first_operation = key[0]
            key = first_operation[_BATCHED_KEY_AT]
        elif kind in (GET_HITS, TRANSACT, WRITE_MANY):
            key = key[0]
        if type(key) is not bytes:
            return None
        split(key)
    except (InvalidRequest, LookupError, TypeError):
        return None
    return key


def _hits_and_misses(reply: Message) -> tuple[int, int]:
    """Count the keys that a HITS answers. The client asks for the others again."""
    _, _, flags, payloads, *_ = reply
    if all(payloads):
        return len(payloads), 0
    return len(payloads) - payloads.count(None), flags.count(HIT_MISSED)


def _kind_of(message: Message) -> float:
    kind: int = message[0]
    return _COLLECTION_READ if kind == CALL and len(message) > _CALL_AT and is_read(message[_CALL_AT]) else kind


def _is_uncounted(message: Message) -> bool:
    """Return whether an unchecked request is a get that is neither a hit nor a miss."""
    flags = message[_FLAGS_AT] if message[0] == GET and len(message) > _FLAGS_AT else None
    return type(flags) is int and bool(flags & FLAG_UNCOUNTED)
