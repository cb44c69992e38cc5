"""The near cache: values kept in the client's process, with a bound on their staleness.

An entry comes from a quorum read. The owners that answered it are its *witnesses*. A write that a quorum of owners
acknowledges reaches at least one witness, either before the read, which then returns it, or after it. In that case
the witness logs the change before it acknowledges (``coordinator.push.change_log``), and the answer to the next poll
drops the entry. So an entry is current as of the earliest of its witnesses' last answered polls, or as of its own
read if that is later, and it is served until ``max_staleness`` after that moment.

For the same reason, only a witness's report of a key, a tag or a loss drops an entry. Prefixes, changes of the ring or
of settings, and the client's own writes apply to all entries.

The first owner alone cannot be the witness. Writes are acknowledged without it when it is slow or cut off, and the
notice that it lags may not reach it while it still answers polls.

All times are when this client sent a request, on its own clock, so neither delays nor clock skew can stretch the bound.
That clock stands still while the machine is suspended or a snapshot, so a jump of the wall clock drops all entries.
Changes that arrive during a read also apply to its result.

Entries are kept encoded, and only immutable values are shared between hits. Hits take no lock. Eviction is CLOCK.

A client that falls more than 32,768 changes behind a node loses the entries which that node witnessed. Under uWSGI, the
near cache starts only in the workers, so reads at import go to the cluster.
"""

import math
from collections import OrderedDict, defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager
from typing import Any, Final

import attrs

from dynacache.client.calls import Call
from dynacache.client.near_prefixes import InvalidatedPrefixes
from dynacache.client.options import TIMEOUT_LIMIT_S, Duration, seconds_of
from dynacache.client.results import Decode, Reply
from dynacache.common.encoding.values import Key, encode_key
from dynacache.common.interests import EventsLost, Interest
from dynacache.common.namespaces.names import namespace_of
from dynacache.common.rounds import Pace, pace_of_rounds
from dynacache.common.wire.change_codes import EVERYTHING, key_code, prefix_length, tag_code, unpack
from dynacache.common.wire.messages import FLAG_NEAR, GET, MISS, PAYLOAD_COMPRESSED, TRACK, VALUE
from dynacache.common.wire.metadata import META_NEAR_GRANT
from dynacache.common.wire.positions import MISS_REASON_AT, VALUE_FLAGS_AT, VALUE_PAYLOAD_AT
from dynacache.common.wire.requests import build, position
from dynacache.errors import InvalidRequest

_ENTRY_BYTES: Final = 800
"""The memory of an entry without its key, value and tags."""
_TAG_BYTES: Final = 320
_JUMP_S: Final = 0.05
"""Less than this may be the coarseness of the clocks."""
UNDECODED: Final = object()
_IMMUTABLE: Final = frozenset({bytes, str, int, float, bool, type(None)})
_KEY_AT = position(GET, "key")
_FLAGS_AT = position(GET, "flags")


def _staleness_s(given: Duration) -> float:
    seconds = seconds_of(given)
    if type(seconds) not in (int, float) or not 0 < seconds <= TIMEOUT_LIMIT_S:
        raise InvalidRequest(f"max_staleness: got {given!r:.80}, expected seconds above 0, at most 3600")
    return float(seconds)


def _positive(_: object, field: "attrs.Attribute[int]", value: object) -> None:
    if type(value) is not int or value <= 0:
        raise InvalidRequest(f"{field.name}: got {value!r:.80}, expected a positive integer")


@attrs.frozen
class NearCache:
    """The settings of a near cache. Pass it to a client as ``near_cache=``; each client keeps its own entries.

    :ivar max_staleness: A hit reflects every write that was acknowledged this many seconds earlier.
    :ivar max_entries: The most keys to keep.
    :ivar max_bytes: The most memory to use, approximately. A value that needs over an eighth of it is not kept.
    """

    max_staleness: float = attrs.field(default=1.0, converter=_staleness_s)
    max_entries: int = attrs.field(default=100_000, validator=_positive)
    max_bytes: int = attrs.field(default=64 * 1024 * 1024, validator=_positive)


@attrs.frozen
class NearCacheStatistics:
    """The counters and size of one client's near cache.

    :ivar hits: Reads that it answered.
    :ivar misses: Reads that it passed to the cluster.
    :ivar invalidations: Entries that were dropped because they may have changed.
    :ivar evictions: Entries that were dropped to make room.
    :ivar entries: Keys that it holds.
    :ivar size_bytes: Their approximate memory.
    """

    hits: int
    misses: int
    invalidations: int
    evictions: int
    entries: int
    size_bytes: int


@attrs.frozen
class Heartbeat:
    """The codes of all that a node had changed, since its previous heartbeat, when it was polled at ``asked_s``."""

    node: str
    asked_s: float
    codes: tuple[int, ...]


@attrs.frozen
class Tracking(Interest[Heartbeat]):
    """A near cache's subscription."""

    max_staleness: float

    def pace(self, node_count: int) -> Pace:
        """Poll in rounds, which are a twentieth of the bound apart in a small cluster."""
        return pace_of_rounds(self.max_staleness, self.max_staleness / 20, node_count)

    def request(self, number: int) -> list[Any]:
        """Return the TRACK message."""
        return build(TRACK, subscription=number)

    def items(self, node: str, fields: list[Any], asked_s: float) -> list[Heartbeat]:
        """Every answer is a heartbeat."""
        return [Heartbeat(node, asked_s, unpack(fields[0]) if fields else ())]


@attrs.define(eq=False)
class _Witness:
    until_s: float = -math.inf
    """Until when this node's latest heartbeat lets its entries be served."""


@attrs.define(eq=False)
class _Entry:
    reply: tuple[Any, ...]
    codes: tuple[int, ...]
    size_bytes: int
    witnesses: tuple[_Witness, ...]
    until_s: float
    """Until when it may be served without a heartbeat."""
    usable_s: float
    """When its TTL passes or must be renewed; minus infinity once it is dropped."""
    expires_s: float
    tags: Sequence[bytes]
    checked: int
    """The number of the last prefix invalidation that is known not to cover it."""
    value: Any = UNDECODED
    is_used: bool = False

    def decoded(self, decode: Decode) -> Any:
        """Return the value, and keep it if hits can share it. Return `UNDECODED` for the entry of a miss."""
        reply = self.reply
        if reply[0] != VALUE:
            return UNDECODED
        value = decode(reply[VALUE_FLAGS_AT], reply[VALUE_PAYLOAD_AT])
        if type(value) in _IMMUTABLE and not reply[VALUE_FLAGS_AT] & PAYLOAD_COMPRESSED:
            self.value = value
        return value


@attrs.define(eq=False)
class Fill:
    """Reads in flight whose results may be kept, and what has changed since they were sent."""

    calls: list[Call[object]]
    asked_s: float
    checked: int = 0
    """The number of the last prefix invalidation before they were sent."""
    changes: list[tuple[str | None, frozenset[int]]] = attrs.field(factory=list)
    """The codes of keys and tags, with the node that reported them, or None for the client's own writes."""
    lost: set[str] = attrs.field(factory=set)
    """The nodes that have reported a loss."""

    def is_outdated(self, codes: Sequence[int], witnesses: Sequence[str]) -> bool:
        """Return whether a result with these codes and witnesses may have changed."""
        reports = (changed for node, changed in self.changes if node is None or node in witnesses)
        return not self.lost.isdisjoint(witnesses) or not all(changed.isdisjoint(codes) for changed in reports)


@attrs.define(eq=False, slots=False)
class NearStore:
    """The entries of one client, in all namespaces. ``on_miss`` lets the client start its subscription."""

    settings: NearCache
    clock: Callable[[], float]
    lock: AbstractContextManager[object]
    wall: Callable[[], float] | None = None
    """A clock that goes on while ``clock`` stands still."""
    on_miss: Callable[[], None] = lambda: None
    entries: OrderedDict[bytes, _Entry] = attrs.field(factory=OrderedDict)
    heard: set[str] = attrs.field(factory=set)
    """The nodes that have sent a heartbeat. Nothing is kept before the first."""
    hits: int = 0
    _misses: int = 0
    _invalidations: int = 0
    _evictions: int = 0
    _size_bytes: int = 0
    _by_code: dict[int, set[bytes]] = attrs.field(factory=dict)
    _witnesses: defaultdict[str, _Witness] = attrs.field(factory=lambda: defaultdict(_Witness))
    _prefixes: InvalidatedPrefixes = attrs.field(factory=InvalidatedPrefixes)
    _fills: dict[Fill, None] = attrs.field(factory=dict)
    _lead_limit_s: float = math.inf
    """If ``wall`` is ahead of ``clock`` by more, the process has been suspended."""

    def statistics(self) -> NearCacheStatistics:
        """Return the counters."""
        sizes = len(self.entries), self._size_bytes
        return NearCacheStatistics(self.hits, self._misses, self._invalidations, self._evictions, *sizes)

    def find(self, key: bytes, min_ttl_s: float = 0.0) -> _Entry | None:
        """Return a key's entry if it may be served now."""
        entry = self.entries.get(key)
        if entry is None:
            return None
        wall_s = self.wall() if self.wall else -math.inf
        now_s = self.clock()
        if wall_s - now_s > self._lead_limit_s:
            self.drop((EVERYTHING,))
            return None
        # In this order: a heartbeat first drops the entries that have changed, and then extends the others.
        if now_s >= entry.until_s:
            for witness in entry.witnesses:
                if now_s >= witness.until_s:
                    return None
        if entry.checked != self._prefixes.last:
            with self.lock:
                if self.entries.get(key) is not entry:
                    return None
                self._check_prefixes(key, entry)
        if now_s >= entry.usable_s:
            return None
        entry.is_used = True
        return None if min_ttl_s and entry.expires_s - now_s < min_ttl_s else entry

    def answer(self, call: Call[object]) -> bool:
        """Give a plain get its reply, if there is an entry."""
        message = call.message
        is_plain = message[0] == GET and message[_FLAGS_AT:] == [FLAG_NEAR]
        entry = self.find(message[_KEY_AT]) if is_plain else None
        if entry is not None:
            self.hits += 1
            call.reply = list(entry.reply)
        return entry is not None

    def begin(self, calls: Iterable[Call[object]]) -> Fill | None:
        """Note the reads that are about to be sent. Pass the result to `end`, whatever their outcome."""
        reads = [call for call in calls if call.message[0] == GET and call.message[_FLAGS_AT] & FLAG_NEAR]
        if not reads:
            return None
        self.on_miss()
        with self.lock:
            self._misses += len(reads)
            fill = Fill(reads, self.clock(), self._prefixes.last)
            self._fills[fill] = None
        return fill

    def end(self, fill: Fill) -> None:
        """Keep the results that have witnesses and have not changed meanwhile."""
        with self.lock:
            if self._fills.pop(fill, fill) is fill or not self.heard:
                return
            for call in fill.calls:
                if call.error is None and (reply := call.reply):
                    key = call.message[_KEY_AT]
                    self._remove(key)  # or a later heartbeat could revive a value older than this result
                    if type(reply[-1]) is dict and META_NEAR_GRANT in reply[-1]:
                        self._keep(key, reply, fill)

    def take(self, item: Heartbeat | EventsLost) -> None:
        """Apply an item of the subscription."""
        if isinstance(item, EventsLost):
            self._lose(item.node)
            return
        self.drop(item.codes, item.node)
        with self.lock:
            self.heard.add(item.node)
            self._compare_clocks()
            self._witnesses[item.node].until_s = item.asked_s + self.settings.max_staleness

    def drop(self, codes: Sequence[int], node: str | None = None) -> None:
        """Drop the entries that some changes cover, including those that are being read.

        ``node`` has reported the changes. It is None for the client's own.
        """
        if not codes:
            return
        changed = frozenset(codes)
        with self.lock:
            if EVERYTHING in changed:
                self._invalidations += len(self.entries)
                self._clear()
                return
            for fill in self._fills:
                fill.changes.append((node, changed))
            self._invalidate({key for code in self._by_code.keys() & changed for key in self._by_code[code]}, node)
            has_prefixes = prefix_length(max(changed)) >= 0
            if has_prefixes:
                self._add_prefixes([code for code in changed if prefix_length(code) >= 0])

    def reset(self) -> None:
        """Forget all entries and heartbeats, because the subscription has ended."""
        with self.lock:
            self.heard.clear()
            self._clear()

    def _compare_clocks(self) -> None:
        """Follow a wall clock that was set back. In this order, a thread switch does not look like a later jump."""
        if self.wall:
            now_s = self.clock()
            self._lead_limit_s = min(self._lead_limit_s, self.wall() - now_s + _JUMP_S)

    def _lose(self, node: str) -> None:
        """Drop what a node has witnessed, because some of its changes will never be reported."""
        with self.lock:
            for fill in self._fills:
                fill.lost.add(node)
            self._invalidate(self.entries, node)

    def _invalidate(self, keys: Iterable[bytes], node: str | None) -> None:
        """Drop those of some entries that a node has witnessed, or with None all of them."""
        witness = None if node is None else self._witnesses[node]
        for key in [key for key in keys if witness is None or witness in self.entries[key].witnesses]:
            self._invalidations += 1
            self._remove(key)

    def _add_prefixes(self, codes: Iterable[int]) -> None:
        for code in codes:
            self._prefixes.add(code)
        if self._prefixes.is_full:
            for key, entry in list(self.entries.items()):
                self._check_prefixes(key, entry)
            self._fills.clear()  # their results could no longer be checked
            self._prefixes.clear()

    def _check_prefixes(self, key: bytes, entry: _Entry) -> None:
        """Drop an entry if one of its prefixes was invalidated since its last check."""
        if self._prefixes.cover(key, entry.checked):
            self._invalidate((key,), None)
        else:
            entry.checked = self._prefixes.last

    def _clear(self) -> None:
        self._witnesses.clear()  # a hit that has found its entry already must not see it extended
        self._prefixes.clear()
        self.entries.clear()
        self._by_code.clear()
        self._fills.clear()
        self._size_bytes = 0
        self._lead_limit_s = math.inf
        self._compare_clocks()

    def _keep(self, key: bytes, reply: Reply, fill: Fill) -> None:
        names, usable_ms, ttl_ms, tags = reply[-1][META_NEAR_GRANT]
        codes: tuple[int, ...] = (key_code(key),)
        if tags:
            namespace = namespace_of(key).encode()
            codes = (*{*codes, *[tag_code(namespace, tag) for tag in tags]},)
        if fill.is_outdated(codes, names):
            return
        kept = (
            (VALUE, 0, reply[VALUE_FLAGS_AT], reply[VALUE_PAYLOAD_AT])
            if reply[0] == VALUE
            else (MISS, 0, reply[MISS_REASON_AT])
        )
        size_bytes = (
            _ENTRY_BYTES
            + len(key)
            + _TAG_BYTES * len(tags)
            + (2 * len(reply[VALUE_PAYLOAD_AT]) if kept[0] == VALUE else 0)
        )
        if size_bytes > self.settings.max_bytes // 8:
            return
        self._make_room(size_bytes)
        witnesses = tuple(self._witnesses[name] for name in names)
        asked_s = fill.asked_s
        until_s = asked_s + self.settings.max_staleness
        usable_s, expires_s = (asked_s + usable_ms / 1000, asked_s + ttl_ms / 1000) if ttl_ms else (math.inf, math.inf)
        for code in codes:
            self._by_code.setdefault(code, set()).add(key)
        self._size_bytes += size_bytes
        self.entries[key] = _Entry(
            kept, codes, size_bytes, witnesses, until_s, usable_s, expires_s, tags or (), fill.checked
        )

    def _make_room(self, size_bytes: int) -> None:
        entries = self.entries
        settings = self.settings
        chances = len(entries)
        while entries and (len(entries) >= settings.max_entries or self._size_bytes + size_bytes > settings.max_bytes):
            key = next(iter(entries))
            if entries[key].is_used and chances:
                entries[key].is_used, chances = False, chances - 1
                entries.move_to_end(key)
            else:
                self._evictions += 1
                self._remove(key)

    def _remove(self, key: bytes) -> None:
        entry = self.entries.pop(key, None)
        if entry is None:
            return
        entry.usable_s = -math.inf
        self._size_bytes -= entry.size_bytes
        for code in entry.codes:
            keys = self._by_code[code]
            keys.discard(key)
            if not keys:
                del self._by_code[code]


@attrs.define(eq=False)
class NearView:
    """A client's near cache as one namespace sees it. ``head`` is the namespace's key prefix."""

    store: NearStore
    head: bytes
    decode: Decode

    def peek(self, key: Key, default: Any = None, min_ttl_s: float = 0.0) -> Any:
        """Return a key's value, or ``default`` unless it is held here with at least this much TTL left."""
        store = self.store
        entry = store.find(encode_key(key, self.head), min_ttl_s)
        if entry is None:
            return default
        value = entry.value
        if value is UNDECODED and (value := entry.decoded(self.decode)) is UNDECODED:
            return default
        store.hits += 1
        return value
