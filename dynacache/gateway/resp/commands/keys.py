"""Commands on keys of any type."""

from typing import Any, Final

from dynacache.datatypes.operations import BITMAP, HASH, HYPERLOGLOG, LIST, SET, SORTED_SET
from dynacache.gateway.resp import native
from dynacache.gateway.resp.arguments import integer, options
from dynacache.gateway.resp.client import Client
from dynacache.gateway.resp.commands.common import replace, retries
from dynacache.gateway.resp.commands.connection import namespace_of
from dynacache.gateway.resp.native import Entry
from dynacache.gateway.resp.plans import Ask, Script, gather
from dynacache.gateway.resp.replies import OK, CommandError
from dynacache.gateway.resp.table import ALL_KEYS, READ, TWO_KEYS, WRITE, Group
from dynacache.types import WriteCondition

command = Group("Keys")

_TYPE_NAMES: Final = {SET: "set", HASH: "hash", SORTED_SET: "zset", LIST: "list"}
_COPIES: Final = {
    SET: ("set.members", "set.add", 1),
    HASH: ("hash.get_all", "hash.set", 3),
    SORTED_SET: ("sorted_set.range", "sorted_set.add", 2),
    LIST: ("list.range", "list.push_right", 1),
    BITMAP: ("bitmap.chunks", "bitmap.merge_in", 2),
    HYPERLOGLOG: ("hyperloglog.blocks", "hyperloglog.merge_in", 2),
}
"""How a collection is read and written whole, and the elements per item."""
_MOVED: Final = "Copies the key, then deletes it if it has not changed. Not atomic."
_SAME: Final = "ERR source and destination objects are the same"


def type_name(entry: Entry) -> str:
    """Return what ``TYPE`` answers."""
    return _TYPE_NAMES.get(entry.type_code, "string") if entry.found else "none"


@command("DEL UNLINK", -2, WRITE, keys=ALL_KEYS)
def _delete(client: Client, *keys: bytes) -> Ask:
    requests = [native.delete(client.key(key)) for key in dict.fromkeys(keys)]
    return Ask(requests, lambda *replies: sum(reply[2] for reply in replies))


@command("EXISTS TOUCH", -2, READ, keys=ALL_KEYS)
def _exists(client: Client, *keys: bytes) -> Ask:
    asks = [native.fetch(client.key(key)) for key in keys]
    return gather(asks).then(lambda entries: sum(entry.found for entry in entries))


@command("TYPE", 2, READ)
def _type(client: Client, key: bytes) -> Ask:
    return native.fetch(client.key(key)).then(type_name)


@command("MEMORY|USAGE", -3, READ, keys=(2, 2, 1), note="The size of the key and its record on one replica.")
def _memory_usage(client: Client, key: bytes, *rest: bytes) -> Ask:
    integer(options(rest, {b"SAMPLES": 1}).get(b"SAMPLES", [b"0"])[0])
    return native.fetch(client.key(key)).then(lambda entry: entry.size_bytes if entry.found else None)


def _copy(client: Client, source: bytes, entry: Entry, target: bytes, overwrites: bool) -> Script[bool]:
    """Write what a read of ``source`` found to ``target``, with its TTL. Return False if the target is in the way."""
    ttl_ms = entry.ttl_ms(client.now_ms())
    if not entry.type_code:
        condition = WriteCondition.NONE if overwrites else WriteCondition.IF_ABSENT
        request = native.put(target, entry.payload, ttl_ms, condition, payload_flags=entry.flags, tags=entry.tags)
        return bool((yield Ask([request], native.result)))
    reading, writing, width = _COPIES[entry.type_code]
    items, there = yield gather([native.call(source, reading), native.fetch(target)])
    if there.found and not overwrites:
        return False
    if entry.type_code == SORTED_SET:  # read as member and score, written as score and member
        items = items[::-1]
    yield replace(target, writing, items, width=width, ttl_ms=ttl_ms, tags=entry.tags)
    return True


def _move(client: Client, source: bytes, target: bytes, overwrites: bool) -> Script[bool | None]:
    """Return None if the source is missing. A write to the source that arrives meanwhile is moved too."""
    pauses, is_copied = retries(client), False
    while True:
        entry: Entry = yield native.fetch(source, with_value=True)
        if not entry.found:
            return is_copied or None
        if source == target:
            return overwrites
        if not (yield from _copy(client, source, entry, target, overwrites or is_copied)):
            return False
        is_copied = True
        if (yield Ask([native.delete(source, *entry.condition())], native.result)):
            return True
        yield next(pauses)


@command("RENAME", 3, WRITE, True, keys=TWO_KEYS, note=_MOVED)
@command("RENAMENX", 3, WRITE, False, keys=TWO_KEYS, note=_MOVED)
def _rename(client: Client, overwrites: bool, source: bytes, target: bytes) -> Script[Any]:
    moved = yield from _move(client, client.key(source), client.key(target), overwrites)
    if moved is None:
        raise CommandError("ERR no such key")
    return OK if overwrites else moved


@command("MOVE", 3, WRITE, note=_MOVED)
def _move_to_database(client: Client, key: bytes, database: bytes) -> Script[bool]:
    source, target = client.key(key), client.key(key, namespace_of(database))
    if source == target:
        raise CommandError(_SAME)
    return bool((yield from _move(client, source, target, False)))


@command("COPY", -3, WRITE, keys=TWO_KEYS, note="A collection is not replaced atomically.")
def _copy_key(client: Client, source: bytes, target: bytes, *rest: bytes) -> Script[bool]:
    given = options(rest, {b"DB": 1, b"REPLACE": 0})
    source = client.key(source)
    target = client.key(target, namespace_of(given[b"DB"][0]) if b"DB" in given else None)
    if source == target:
        raise CommandError(_SAME)
    entry: Entry = yield native.fetch(source, with_value=True)
    return entry.found and (yield from _copy(client, source, entry, target, b"REPLACE" in given))
