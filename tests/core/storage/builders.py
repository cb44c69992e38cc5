"""Records and engines for the tests of storage, made by the real versioning functions."""

import random
import struct
from typing import Any

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.layout import ENTRY_BYTES, HEADER_BYTES
from dynacache.config.storage import StorageSettings
from dynacache.core.storage.changes import Cause
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.expiry.wheel import ExpiryWheel
from dynacache.core.storage.primitives import key_hash
from dynacache.core.storage.segments import OFFSET_BITS, Log, Queue
from dynacache.core.storage.tables import Table
from dynacache.core.storage.whole_records import open_all
from dynacache.core.versioning.records import packed

START_MS = 1_700_000_000_000
PLAIN_END = HEADER_BYTES + ENTRY_BYTES
"""The end of the version prefix of a record whose clock has one actor."""
_DEFAULT_ISSUER = ActorIssuer(1)


def key_of(number: int) -> bytes:
    """Return a new ``bytes`` object each time, as a decoder does."""
    return b"key:%d" % number


def key_with_hash(number: int, hashed: int) -> bytes:
    """Return the key of eight bytes that begins with a number and has a given hash, by running Murmur3 backwards."""
    mask, first, second, addend = 2**32 - 1, 0xCC9E2D51, 0x1B873593, 0xE6546B64

    def rotated(word, bits):
        return (word << bits | (word & mask) >> 32 - bits) & mask

    def divided(word, factor):
        return word * pow(factor, -1, 2**32) & mask

    state = divided(hashed ^ hashed >> 16, 0xC2B2AE35)
    state = divided(state ^ state >> 13 ^ state >> 26, 0x85EBCA6B)
    after_second = rotated(divided((state ^ state >> 16 ^ 8) - addend, 5), 19)
    after_first = rotated(rotated(number * first, 15) * second, 13) * 5 + addend
    key = struct.pack("<II", number, divided(rotated(divided(after_first ^ after_second, second), 17), first))
    assert key_hash(key) == hashed
    return key


def value(
    length: int = 64,
    *,
    old: bytes | None = None,
    now_ms: int = START_MS,
    ttl_ms: int = 0,
    issuer: ActorIssuer = _DEFAULT_ISSUER,
) -> bytes:
    """Return the record that a coordinator keeps after writing ``length`` bytes over ``old``."""
    expire_ms = now_ms + ttl_ms if ttl_ms else 0
    return packed.write(old, issuer, now_ms << 16, expire_ms, packed.RAW, b"v" * length, now_ms)[0]


def tombstone(*, old: bytes | None = None, now_ms: int = START_MS, issuer: ActorIssuer = _DEFAULT_ISSUER) -> bytes:
    """Return the record that a coordinator keeps after a delete."""
    return packed.delete(old, issuer, now_ms << 16, now_ms)[0]


def engine_of(partition_count: int = 4, seed: int = 1, **settings: Any) -> Engine:
    """Return an engine with room for ghosts even under the tiny limits of tests."""
    settings = {"ghost_share": 0.3, **settings}
    return Engine(StorageSettings(**settings), partition_count, random.Random(seed))


def table_of(shards=4, segment_bytes=4_096):
    """Return a table with a wheel, and a queue for it."""
    log = Log(segment_bytes)
    table = Table(log, 1, ExpiryWheel(log))
    table.extend(shards)
    return table, Queue(table)


def timers_of(table):
    """Return the due second of each (shard, key) that has a timer."""
    found = [
        (entry[2:4], timer >> OFFSET_BITS)
        for segment in filter(None, table.log.segments)
        for timer in segment.timers
        if (entry := segment.entry(timer % (1 << OFFSET_BITS)))
    ]
    assert len(found) == len(dict(found)) == table.wheel.count
    return dict(found)


class NoOverwrites:
    """Stands in for ``Overwrites``, and leaves every record to the general merge."""

    def __init__(self, *parts):
        pass

    def merge(self, payload, *_):
        open_all(payload)
        return [(index, None) for index in range(0, len(payload), 2)]


class Mirror:
    """Rebuilds an engine's contents from its change hook, as a persistence log would."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.records: dict[tuple[int, bytes], bytes] = {}
        self.causes: list[Cause] = []
        engine.store.listen("mirror", self._changed)

    def _changed(self, partition: int, key: bytes, before: bytes | None, after: bytes | None, cause: Cause) -> None:
        assert self.records.pop((partition, key), None) == before
        assert self.engine.peek(partition, key) == after
        if after is not None:
            self.records[partition, key] = after
        self.causes.append(cause)

    def check(self) -> None:
        """Assert that the reports add up to what the engine holds."""
        numbers = [number for numbers in self.engine.store.partitions for number in numbers]
        assert self.records == {
            (number, key): record for number in numbers for key, record in self.engine.store.items(number)
        }
