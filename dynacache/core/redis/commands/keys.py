"""Commands on keys of any type."""

import enum
from typing import Final

from dynacache.common.datatypes.operations import HASH, LIST, SET, SORTED_SET
from dynacache.core.redis import native
from dynacache.core.redis.arguments import integer, named_values, options
from dynacache.core.redis.client import Caller
from dynacache.core.redis.commands.common import SEVERAL_KEYS, exists
from dynacache.core.redis.commands.connection import parse_database
from dynacache.core.redis.commands.whole_collections import read_items, write_items
from dynacache.core.redis.native import Entry
from dynacache.core.redis.plans import Ask, Cost, Script, gather
from dynacache.core.redis.replies import OK, CommandError
from dynacache.core.redis.stepwise import retries
from dynacache.core.redis.table import ALL_KEYS, READ, TWO_KEYS, WRITE, Group, KeyRange
from dynacache.types import WriteCondition

command = Group("Keys")


class _MoveResult(enum.Enum):
    MOVED = enum.auto()
    NO_SOURCE = enum.auto()
    TARGET_EXISTS = enum.auto()


_TYPE_NAMES: Final = {SET: "set", HASH: "hash", SORTED_SET: "zset", LIST: "list"}
_SAME_KEY: Final = "ERR source and destination objects are the same"


def type_name(entry: Entry) -> str:
    """Return the reply to ``TYPE``."""
    return _TYPE_NAMES.get(entry.type_code, "string") if entry.found else "none"


@command("DEL UNLINK", -2, WRITE, keys=ALL_KEYS, note=SEVERAL_KEYS)
def _delete(client: Caller, *keys: bytes) -> Ask:
    requests = [native.delete(client.key(key)) for key in dict.fromkeys(keys)]
    return Ask(requests, lambda *replies: sum(map(native.result, replies)))


@command("EXISTS TOUCH", -2, READ, keys=ALL_KEYS, note=SEVERAL_KEYS)
def _exists(client: Caller, *keys: bytes) -> Ask:
    return gather([exists(client.key(key)) for key in keys]).then(sum)


@command("TYPE", 2, READ)
def _type(client: Caller, key: bytes) -> Ask:
    return native.fetch(client.key(key)).then(type_name)


@command(
    "MEMORY|USAGE",
    -3,
    READ,
    keys=KeyRange(first=2, last=2),
    note="The size of the key, its record and its sorted views on one replica.",
)
def _memory_usage(client: Caller, key: bytes, *rest: bytes) -> Ask:
    samples = named_values(rest, b"SAMPLES").get(b"SAMPLES", b"0")
    integer(samples)  # checked but unused, because nothing is sampled
    return native.fetch(client.key(key)).then(
        lambda entry: entry.size_bytes + entry.view_bytes if entry.found else None
    )


def _copy(client: Caller, source: bytes, target: bytes, entry: Entry, *, overwrites: bool) -> Script[bool]:
    """Copy a key that was read as ``entry``, with its TTL and tags. Return False if an existing target prevents it."""
    if entry.type_code:
        return _copy_collection(client, source, target, entry, overwrites=overwrites)
    return _copy_string(client, target, entry, overwrites=overwrites)


def _copy_string(client: Caller, target: bytes, entry: Entry, *, overwrites: bool) -> Script[bool]:
    yield Cost(size_bytes=entry.size_bytes, built_bytes=6 * entry.size_bytes)
    request = native.put(
        target,
        entry.payload,
        ttl_ms=entry.ttl_ms(client.ttl_until),
        condition=WriteCondition.NONE if overwrites else WriteCondition.IF_ABSENT,
        payload_flags=entry.flags,
        tags=entry.tags,
    )
    is_applied = yield native.send(request)
    return bool(is_applied)


def _copy_collection(client: Caller, source: bytes, target: bytes, entry: Entry, *, overwrites: bool) -> Script[bool]:
    ttl_ms = entry.ttl_ms(client.ttl_until)
    if not overwrites:
        existing: Entry = yield native.fetch(target)
        if existing.found:
            return False
    yield Cost(writes=entry.members)  # if that is too much for one turn, it should not be read in one either
    items = yield from read_items(source, entry)
    yield from write_items(client, target, entry.type_code, items, ttl_ms=ttl_ms, tags=entry.tags)
    return True


def _move(client: Caller, source: bytes, target: bytes, *, overwrites: bool) -> Script[_MoveResult]:
    """Copy a key and delete it. If the source is written in between, copy it again."""
    pauses = retries(client)
    is_copied = False
    while True:
        entry: Entry = yield native.fetch(source, with_value=True)
        if not entry.found:
            return _MoveResult.MOVED if is_copied else _MoveResult.NO_SOURCE
        if source == target:
            return _MoveResult.MOVED if overwrites else _MoveResult.TARGET_EXISTS
        is_copied = yield from _copy(client, source, target, entry, overwrites=overwrites or is_copied)
        if not is_copied:
            return _MoveResult.TARGET_EXISTS
        condition, version = entry.condition()
        deletion = native.delete(source, condition=condition, version=version, flags=client.incidental_flags())
        is_deleted = yield native.send(deletion)
        if is_deleted:
            return _MoveResult.MOVED
        yield next(pauses)


@command("RENAME", 3, WRITE, overwrites=True, keys=TWO_KEYS, note=SEVERAL_KEYS)
@command("RENAMENX", 3, WRITE, overwrites=False, keys=TWO_KEYS, note=SEVERAL_KEYS)
def _rename(client: Caller, source: bytes, target: bytes, *, overwrites: bool) -> Script[str | bool]:
    result = yield from _move(client, client.key(source), client.key(target), overwrites=overwrites)
    if result is _MoveResult.NO_SOURCE:
        raise CommandError("ERR no such key")
    if overwrites:
        return OK
    return result is _MoveResult.MOVED


@command("MOVE", 3, WRITE, note="Copies the key, then deletes it if it has not changed. Not atomic.")
def _move_to_database(client: Caller, key: bytes, database: bytes) -> Script[bool]:
    source = client.key(key)
    target = client.key(key, parse_database(client, database))
    if source == target:
        raise CommandError(_SAME_KEY)
    result = yield from _move(client, source, target, overwrites=False)
    return result is _MoveResult.MOVED


@command("COPY", -3, WRITE, keys=TWO_KEYS, note=SEVERAL_KEYS)
def _copy_key(client: Caller, source: bytes, target: bytes, *rest: bytes) -> Script[bool]:
    given = options(rest, {b"DB": 1, b"REPLACE": 0})
    source = client.key(source)
    namespace = None
    if b"DB" in given:
        (database,) = given[b"DB"]
        namespace = parse_database(client, database)
    target = client.key(target, namespace)
    if source == target:
        raise CommandError(_SAME_KEY)
    entry: Entry = yield native.fetch(source, with_value=True)
    if not entry.found:
        return False
    return (yield from _copy(client, source, target, entry, overwrites=b"REPLACE" in given))
