"""``DUMP`` and ``RESTORE``, with which cluster clients rename a key from one slot to another."""

from collections.abc import Sequence
from typing import Final

from dynacache.common.versioning.attachments import pack_tags
from dynacache.common.wire.messages import PAYLOAD_FLAGS
from dynacache.core.redis import native
from dynacache.core.redis.arguments import each_option, integer, syntax_error
from dynacache.core.redis.client import Caller
from dynacache.core.redis.commands.common import string_cost
from dynacache.core.redis.commands.expiry import ttl_ms_of
from dynacache.core.redis.commands.whole_collections import COPY_OPERATIONS, read_items, write_items
from dynacache.core.redis.dumps import Dump, bad_format, decode_dump, encode_dump, unseal
from dynacache.core.redis.native import Entry
from dynacache.core.redis.plans import Cost, Steps
from dynacache.core.redis.replies import OK, CommandError, slices_of
from dynacache.core.redis.table import READ, WRITE, Group
from dynacache.errors import InvalidRequest

command = Group("Keys")

_OPTIONS: Final = {b"REPLACE": 0, b"ABSTTL": 0, b"IDLETIME": 1, b"FREQ": 1}
_COPIES: Final = 6
"""How often the content of a key is in memory on its way to the reply."""


@command("DUMP", 2, READ, note="The payload has [dynacache's own format](redis.md#imports).")
def _dump(client: Caller, key: bytes) -> Steps[bytes | None]:
    key = client.key(key)
    entry: Entry = yield native.fetch(key, with_value=True)
    if not entry.found:
        return None
    if entry.type_code:
        items = yield from read_items(key, entry, copies=_COPIES)
    else:
        yield Cost(size_bytes=entry.size_bytes, built_bytes=_COPIES * entry.size_bytes)
        items = [entry.flags, entry.payload]
    if not items:  # it was deleted between the two reads
        return None
    return (yield from encode_dump(Dump(entry.type_code, items, entry.tags or [])))


@command(
    "RESTORE",
    -4,
    f"{WRITE} bulk",
    note="Refuses a payload from Redis. `IDLETIME` and `FREQ` have no effect.",
)
def _restore(client: Caller, key: bytes, ttl: bytes, payload: bytes, *rest: bytes) -> Steps[str]:
    key = client.key(key)
    given = _parse_options(rest)
    ttl_ms = _parse_ttl(client, ttl, is_absolute=b"ABSTTL" in given)
    stream = unseal(payload)
    existing: Entry = yield native.fetch(key)
    if existing.found and b"REPLACE" not in given:
        raise CommandError("BUSYKEY Target key name already exists.")
    dump = yield from decode_dump(stream)
    yield from _check(dump)
    tags = dump.tags or None
    if ttl_ms is None:
        yield native.send(native.delete(key))
    elif dump.type_code:
        yield from write_items(client, key, dump.type_code, dump.items, ttl_ms=ttl_ms, tags=tags)
    else:
        flags, value = dump.items
        yield string_cost(client, key, len(value))
        yield native.send(native.put(key, value, ttl_ms=ttl_ms, payload_flags=flags, tags=tags))
    return OK


def _parse_options(arguments: Sequence[bytes]) -> set[bytes]:
    given = set()
    for name, values in each_option(arguments, _OPTIONS):
        given.add(name)
        if {b"IDLETIME", b"FREQ"} <= given:
            raise syntax_error()
        if name == b"IDLETIME" and integer(values[0]) < 0:
            raise CommandError("ERR Invalid IDLETIME value, must be >= 0")
        if name == b"FREQ" and not 0 <= integer(values[0]) <= 255:
            raise CommandError("ERR Invalid FREQ value, must be >= 0 and <= 255")
    return given


def _parse_ttl(client: Caller, ttl: bytes, *, is_absolute: bool) -> int | None:
    """Return the TTL of the write, which is 0 if there is none, or None if the key has expired already."""
    amount = integer(ttl)
    if amount < 0:
        raise CommandError("ERR Invalid TTL value, must be >= 0")
    if amount == 0:
        return 0
    return ttl_ms_of(client, ttl, unit=b"PXAT" if is_absolute else b"PX", name="restore") or None


def _check(dump: Dump) -> Steps[None]:
    """Refuse content that no key can have, before anything is changed."""
    try:
        if dump.tags:
            pack_tags(dump.tags)
        if dump.type_code:
            yield from _check_collection(dump)
        elif list(map(type, dump.items)) != [int, bytes] or dump.items[0] & ~PAYLOAD_FLAGS:
            raise bad_format("a string must have valid flags and a value")
    except InvalidRequest as error:
        raise bad_format(error) from None


def _check_collection(dump: Dump) -> Steps[None]:
    operations = COPY_OPERATIONS.get(dump.type_code)
    if operations is None:
        raise bad_format(f"the type {dump.type_code} is unknown")
    if not dump.items:
        raise bad_format("the collection is empty")
    for part in slices_of(dump.items, operations.width):
        yield Cost(items=len(part))
        native.check(operations.write, [part])
