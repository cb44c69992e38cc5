"""Reads every key of a running cluster once, as a quorum read would return it.

The owners of a partition are scanned page by page for their records. A key on which they all agree is taken from the
pages, which costs the nodes little and does not count as a use for eviction. Any other key gets a quorum read, which
knows about tombstones, evictions and watermarks. Many partitions are open at once, so that all nodes work in parallel.
"""

from bisect import bisect_right
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import chain, islice
from typing import Any, Final

import attrs
import msgpack

from dynacache.cli.backup.archive import Archive, new_id
from dynacache.cli.backup.cluster import STRONG, Cluster, raw_call
from dynacache.cli.backup.format import Chunk, Item, Manifest
from dynacache.cli.backup.tokens import read_tokens
from dynacache.client.calls import Call
from dynacache.client.results import Reply
from dynacache.common.namespaces.names import DEFAULT, is_misescaped, qualify, split, user_key, without_factor
from dynacache.common.parsing import Address
from dynacache.common.versioning.hybrid_clock import milliseconds, timestamp_at
from dynacache.common.wire.cursors import pack_cursor, unpack_cursor
from dynacache.common.wire.messages import (
    FLAG_EXPORT,
    FLAG_METADATA,
    FLAG_NO_PAYLOAD,
    FLAG_RECORD,
    FLAG_UNCOUNTED,
    GET,
    RESULT,
    SCAN,
    VALUE,
)
from dynacache.common.wire.metadata import META_EXPIRE_MS
from dynacache.common.wire.positions import (
    SCANNED_CURSOR_AT,
    SCANNED_KEYS_AT,
    SCANNED_RECORDS_AT,
    VALUE_FLAGS_AT,
    VALUE_METADATA_AT,
    VALUE_PAYLOAD_AT,
)
from dynacache.common.wire.requests import RESULT_AT
from dynacache.core.backup.entries import ENTRY_LIMIT_BYTES, PLAIN, Entry, Value
from dynacache.core.backup.records import packed_entry_of
from dynacache.core.versioning.records import packed
from dynacache.errors import (
    DynacacheError,
    InvalidRequest,
    NotEnoughReplicas,
    ProtocolError,
    UnavailableError,
    UncertainError,
)
from dynacache.types import Level

_OPEN_LIMIT: Final = 64
"""Partitions that are scanned at once. Each round holds a page of each of their owners."""
_OPEN_PER_NODE: Final = 8
"""A node keeps the key order of 16 partitions."""
_READS_AT_ONCE: Final = 256
_LARGE_READS_AT_ONCE: Final = 4

_Page = tuple[bytes, dict[bytes, bytes | None]]
"""The next cursor, and the records by key; None for a large one."""


def create(
    cluster: Cluster,
    archive: Archive,
    level: Level,
    progress: Callable[[int, int], None],
    exclude: Collection[str] = (),
    warn: Callable[[str], None] = lambda _: None,
) -> tuple[str, Manifest]:
    """Write a backup of all namespaces but ``exclude``, and return its id and manifest.

    ``progress`` is called with the partitions done and in all, and ``warn`` with what else the backup lacks.
    """
    facts = cluster.facts()
    configured = cluster.namespaces()
    namespaces = {name: each for name, each in configured.items() if name not in exclude}
    clock = facts["clock"]
    started_ms = milliseconds(facts["clock"])
    strong = [name for name, each in namespaces.items() if each["mode"] == STRONG]
    exporter = Exporter(cluster, level, clock, strong, exclude)
    partitions = [number for start, stop in facts["partitions"] for number in range(start, stop)]

    def describe(chunks: tuple[Chunk, ...]) -> Manifest:
        after = cluster.facts()
        if after["cluster"] != facts["cluster"]:
            raise NotEnoughReplicas("the cluster was restarted without its data during the backup")
        since = clock - timestamp_at(facts["skew_ms"])
        tokens = read_tokens(cluster)
        for name in sorted(set(exclude) - configured.keys() - exporter.skipped):
            warn(f"--exclude {name or '.'} left out nothing: that namespace has no keys and no settings")
        finished_ms = milliseconds(after["clock"])
        return Manifest(facts["cluster"], started_ms, finished_ms, since, namespaces, chunks, sorted(exclude), tokens)

    backup_id = new_id(started_ms)
    return backup_id, archive.write(backup_id, exporter.items(partitions, progress), describe)


@attrs.frozen
class Exporter:
    """Reads a cluster at level one, strict quorum or all. ``clock`` is the hybrid time at the start."""

    cluster: Cluster
    level: Level
    clock: int
    strong: Sequence[str]
    exclude: Collection[str] = ()
    skipped: set[str] = attrs.field(factory=set, init=False)
    """The namespaces whose records were left out."""
    _encode: Callable[[object], bytes] = attrs.field(factory=lambda: msgpack.Packer().pack, init=False)
    """One encoder for all entries, because making one costs more than using it."""

    def items(self, partitions: Sequence[int], progress: Callable[[int, int], None]) -> Iterator[Item]:
        """Yield every key of the partitions and of the strong namespaces."""
        waiting = deque(partitions)
        done = 0
        cursors: dict[int, bytes] = {}
        while True:
            self._open_partitions(waiting, cursors)
            progress(done, len(partitions))
            if not cursors:
                break
            for partition, pages in self._pages(cursors).items():
                ends = [cursor for cursor, _ in pages if cursor]
                yield from self._merged(pages, min(unpack_cursor(each)[1] for each in ends) if ends else None)
                if ends:
                    cursors[partition] = min(ends)
                else:
                    del cursors[partition]
                    done += 1
        for name in self.strong:
            try:
                yield from self._strong(name)
            except (UnavailableError, UncertainError) as error:
                causes = "".join(f"{node} cannot write to its disk; " for node in self.cluster.failed_disks())
                raise type(error)(
                    f"cannot read the strong namespace {name}: {causes}{error}; use --exclude {name} to save the rest"
                ) from error

    def _open_partitions(self, waiting: deque[int], cursors: dict[int, bytes]) -> None:
        """Begin to scan the next partitions, as long as their owners have room."""

        def owners_of(partition: int) -> list[Address]:
            return [endpoint.address for endpoint, _ in self.cluster.client.pool.owners_of(partition)]

        open_counts = Counter(chain.from_iterable(map(owners_of, cursors)))
        while waiting and len(cursors) < _OPEN_LIMIT:
            owners = owners_of(waiting[0])
            if any(open_counts[owner] >= _OPEN_PER_NODE for owner in owners):
                return
            if not owners and len(cursors) >= _OPEN_PER_NODE:  # the topology is not known yet
                return
            open_counts.update(owners)
            partition = waiting.popleft()
            cursors[partition] = pack_cursor(partition)

    def _pages(self, cursors: dict[int, bytes]) -> dict[int, list[_Page]]:
        """Return the next page of each owner that answers, for the partitions of which enough owners do."""
        while True:
            asked = {partition: self._ask(partition, cursor) for partition, cursor in cursors.items()}
            self.cluster.client.run([call for calls, _ in asked.values() for call in calls])
            found = {}
            failure = None
            for partition, (calls, needed) in asked.items():
                pages = [_page(call.result(0)) for call in calls if call.error is None]
                if len(pages) >= needed:
                    found[partition] = pages
                else:
                    failure = _shortage(partition, calls, needed)
            if found or failure is None:
                self.cluster.succeeded()
                return found
            self.cluster.failed(failure)

    def _ask(self, partition: int, cursor: bytes) -> tuple[list[Call[Reply]], int]:
        """Return the calls to a partition's owners, and how many must answer."""
        owners = self.cluster.client.pool.owners_of(partition)
        needed = max(1, {Level.ONE: 1, Level.ALL: len(owners)}.get(self.level, len(owners) // 2 + 1))
        usable = [endpoint for endpoint, is_usable in owners if is_usable]
        calls = []
        for endpoint in usable if len(usable) >= needed else [endpoint for endpoint, _ in owners]:
            calls.append(raw_call([SCAN, 0, cursor, b"", None, 0, 0, FLAG_EXPORT], None))
            calls[-1].address = endpoint.address
        return calls, needed

    def _merged(self, pages: Sequence[_Page], last: bytes | None) -> Iterator[Item]:
        """Yield the keys of one partition's pages up to ``last``, where the shortest ends."""
        disputed = []
        large = []
        replicas = [records for _, records in pages]
        first = replicas[0]
        are_equal = all(records == first for records in replicas[1:])
        keys = list(first) if are_equal else sorted(set().union(*replicas))
        if last is not None:
            del keys[bisect_right(keys, last) :]
        for key in self._without_shadowed(keys):
            record = first.get(key, b"")
            if record is None or (not are_equal and any(records.get(key, b"") is None for records in replicas)):
                large.append(key)
            elif not are_equal and not all(_is_same(record, records.get(key)) for records in replicas):
                disputed.append(key)
            elif item := self._item(key, record):
                yield item
        for keys, count in ((disputed, _READS_AT_ONCE), (large, _LARGE_READS_AT_ONCE)):
            for start in range(0, len(keys), count):
                yield from self._records(keys[start : start + count])

    def read(self, namespace: str, names: Sequence[bytes]) -> Iterator[Item]:
        """Yield those of some keys that exist."""
        keys = [qualify(namespace, name) for name in names]
        return self._values(keys) if namespace in self.strong else self._records(keys)

    def _records(self, keys: Sequence[bytes]) -> Iterator[Item]:
        for key, reply in self._read(keys, FLAG_RECORD):
            if reply[0] != RESULT:
                raise ProtocolError("a node has answered without records")
            if reply[RESULT_AT] and (item := self._item(key, reply[RESULT_AT])):
                yield item

    def _values(self, keys: Sequence[bytes]) -> Iterator[Item]:
        for key, reply in self._read(keys, FLAG_METADATA | FLAG_UNCOUNTED):
            if reply[0] == VALUE:
                value = Value(reply[VALUE_FLAGS_AT], reply[VALUE_PAYLOAD_AT], reply[VALUE_METADATA_AT][META_EXPIRE_MS])
                yield Item(*split(key), Entry(PLAIN, self.clock, [value]).packed())

    def _without_shadowed(self, keys: list[bytes]) -> list[bytes]:
        """Leave out each wrongly escaped key whose name belongs to another key, which a restore could overwrite."""
        misescaped = {qualify(DEFAULT, user_key(key)): key for key in filter(is_misescaped, keys)}
        if not misescaped:
            return keys
        replies = self._read(list(misescaped), FLAG_NO_PAYLOAD)
        shadowed = {misescaped[proper] for proper, reply in replies if reply[0] == VALUE}
        return [key for key in keys if key not in shadowed]

    def _read(self, keys: Sequence[bytes], flags: int) -> Iterator[tuple[bytes, Reply]]:
        def build(key: bytes) -> Call[Reply]:
            return raw_call([GET, 0, without_factor(key), int(self.level), 0, flags], without_factor(key))

        for key, reply in zip(keys, self.cluster.run(keys, build), strict=True):
            if isinstance(reply, DynacacheError):
                raise reply
            yield key, reply

    def _item(self, key: bytes, record: bytes) -> Item | None:
        """Return a key's item, or None if it is left out or has no value."""
        namespace, name = (DEFAULT, key) if key[0] else split(without_factor(key))
        if namespace in self.strong or namespace in self.exclude:
            self.skipped.add(namespace)
            return None
        content = packed_entry_of(record, milliseconds(self.clock), self._encode)
        if content is None:
            return None
        if len(content) > ENTRY_LIMIT_BYTES:
            raise InvalidRequest(f"key {name!r:.80} has {len(content)} bytes, the limit is {ENTRY_LIMIT_BYTES}")
        return Item(namespace, name, content)

    def _strong(self, namespace: str) -> Iterator[Item]:
        names = self.cluster.client.namespace(namespace).scan()
        while batch := list(islice(names, _READS_AT_ONCE)):
            yield from self.read(namespace, batch)


def _is_same(first: bytes, second: bytes | None) -> bool:
    """Return whether two replicas both have a key, and in the same state."""
    return bool(first and second) and (first == second or packed.same(first, second))


def _page(reply: Reply) -> _Page:
    if len(reply) <= SCANNED_RECORDS_AT:
        raise ProtocolError("a node has answered without records")
    return reply[SCANNED_CURSOR_AT], dict(zip(reply[SCANNED_KEYS_AT], reply[SCANNED_RECORDS_AT], strict=True))


def _shortage(partition: int, calls: Sequence[Call[Any]], needed: int) -> DynacacheError:
    errors = [call.error for call in calls if call.error is not None]
    if errors and errors[0].fault not in ("cluster", "network"):
        return errors[0]
    reason = errors[0] if errors else "its owners are not known yet"
    return NotEnoughReplicas(
        f"partition {partition}: {len(calls) - len(errors)} of {needed} replicas answered: {reason}"
    )
