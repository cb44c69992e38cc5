"""Strings and counters."""

import math
from collections.abc import Sequence
from typing import Any, Final

import msgpack

from dynacache.datatypes.bit_chunks import CHUNK_BITS, unpack_bits
from dynacache.datatypes.operations import BITMAP
from dynacache.events import Message
from dynacache.gateway.resp import native
from dynacache.gateway.resp.arguments import INTEGER_MAX, double, integer, pairs, syntax_error
from dynacache.gateway.resp.client import Client
from dynacache.gateway.resp.commands.common import OPTIMISTIC, check_length, rewrite
from dynacache.gateway.resp.commands.expiry import ttl_ms_of
from dynacache.gateway.resp.mapping import number_text, value_bytes
from dynacache.gateway.resp.native import Entry
from dynacache.gateway.resp.plans import Ask, Plan, Script, Sleep, each, gather, or_none, run
from dynacache.gateway.resp.replies import OK, CommandError
from dynacache.gateway.resp.table import ALL_KEYS, READ, WRITE, Group
from dynacache.namespaces.settings import NEVER_MS
from dynacache.types import WriteCondition
from dynacache.wire.messages import FLAG_APPEND, FLAG_METADATA, FLAG_PREVIOUS, INCREMENT, PAYLOAD_MSGPACK

command = Group("Strings")

FLOATS: Final = "Adds 64-bit floats, so `0.1` and `0.2` make `0.30000000000000004`."
_EXPIRIES: Final = (b"EX", b"PX", b"EXAT", b"PXAT")
_CONDITIONS: Final = {b"NX": WriteCondition.IF_ABSENT, b"XX": WriteCondition.IF_PRESENT}
_NOT_FINITE: Final = "ERR increment would produce NaN or Infinity"


def string_of(key: bytes, entry: Entry) -> Script[bytes | None]:
    """Return an entry's value, or the bytes of a bitmap up to its last set bit."""
    if entry.type_code != BITMAP:
        return entry.string()
    chunks = yield native.call(key, "bitmap.chunks")
    if not chunks:
        return None
    length = (chunks[-2] * CHUNK_BITS + unpack_bits(chunks[-1]).max()) // 8 + 1
    check_length(length)
    value = bytearray(length)
    for number, payload in zip(chunks[::2], chunks[1::2], strict=True):
        first = number * CHUNK_BITS // 8
        for position in unpack_bits(payload):
            value[first + (position >> 3)] |= 0x80 >> (position & 7)
    return bytes(value)


def _read_any(key: bytes) -> Script[bytes | None]:
    return (yield from string_of(key, (yield native.fetch(key, with_value=True))))


def read(key: bytes) -> Ask:
    """Read a string or a bitmap."""
    ask = native.get(key)
    ask.fallback = lambda: _read_any(key)
    return ask


@command("GET", 2, READ)
def _get(client: Client, key: bytes) -> Ask:
    return read(client.key(key))


@command("MGET", -2, READ, keys=ALL_KEYS, note="Not a snapshot.")
def _mget(client: Client, *keys: bytes) -> Ask:
    return each([native.get(client.key(key)) for key in keys]).then(lambda outcomes: list(map(or_none, outcomes)))


@command("STRLEN", 2, READ)
def _strlen(client: Client, key: bytes) -> Ask:
    return read(client.key(key)).then(lambda value: len(value or b""))


@command("GETRANGE SUBSTR", 4, READ)
def _getrange(client: Client, key: bytes, start: bytes, end: bytes) -> Ask:
    first, last = integer(start), integer(end)

    def cut(value: bytes | None) -> bytes:
        if value is None or last < first < 0:
            return b""
        return value[first : (last if last >= 0 else max(last + len(value), 0)) + 1]

    return read(client.key(key)).then(cut)


def _previous(reply: Message) -> bytes | None:
    previous = reply[3]["p"] if len(reply) > 3 else None
    return None if previous is None else value_bytes(*previous)


def _expiry_options(
    client: Client, name: str, options: Sequence[bytes], other: bytes, flags: Sequence[bytes] = ()
) -> tuple[int | None, set[bytes]]:
    """Return the TTL (0 if it has passed, None if there is none) and the flags. ``other`` excludes an expiry."""
    unit, amount, found, words = None, b"", set(), iter(options)
    for word in map(bytes.upper, words):
        if word in flags or (word == other and unit is None):
            found.add(word)
        elif word in _EXPIRIES and unit in (None, word) and other not in found:
            unit, following = word, next(words, None)
            if following is None:
                raise syntax_error()
            amount = following
        else:
            raise syntax_error()
    if found >= _CONDITIONS.keys():
        raise syntax_error()
    return None if unit is None else ttl_ms_of(client, name, unit, amount, must_be_positive=True), found


@command("SET", -3, WRITE, note="`KEEPTTL` is a compare-and-set.")
def _set(client: Client, key: bytes, value: bytes, *options: bytes) -> Plan:
    ttl_ms, flags = _expiry_options(client, "set", options, b"KEEPTTL", (b"NX", b"XX", b"GET"))
    key = client.key(key)
    condition = next((condition for word, condition in _CONDITIONS.items() if word in flags), WriteCondition.NONE)
    if b"KEEPTTL" in flags:
        return rewrite(client, key, lambda entry: _kept(entry, value, condition, b"GET" in flags))
    ttl = 1 if ttl_ms == 0 else ttl_ms or 0
    if b"GET" in flags:
        ask = Ask([native.put(key, value, ttl, condition, flags=FLAG_PREVIOUS)], _previous)
    else:
        ask = Ask([native.put(key, value, ttl, condition)], lambda reply: OK if reply[2] else None)
    return _expired(ask) if ttl_ms == 0 else ask


def _kept(entry: Entry, value: bytes, condition: WriteCondition, wants_previous: bool) -> tuple[bytes | None, Any]:
    holds = not condition or entry.found == (condition == WriteCondition.IF_PRESENT)
    return value if holds else None, entry.string() if wants_previous else OK if holds else None


def _expired(ask: Ask) -> Script[Any]:
    """Write with the shortest TTL, and answer when it has passed."""
    reply = yield ask
    yield Sleep(0.003)
    return reply


@command("SETEX", 4, WRITE, "setex", b"EX")
@command("PSETEX", 4, WRITE, "psetex", b"PX")
def _setex(client: Client, name: str, unit: bytes, key: bytes, amount: bytes, value: bytes) -> Ask:
    ttl_ms = ttl_ms_of(client, name, unit, amount, must_be_positive=True)
    return Ask([native.put(client.key(key), value, ttl_ms)], lambda _: OK)


@command("SETNX", 3, WRITE)
def _setnx(client: Client, key: bytes, value: bytes) -> Ask:
    return Ask([native.put(client.key(key), value, 0, WriteCondition.IF_ABSENT)], native.result)


@command("GETSET", 3, WRITE)
def _getset(client: Client, key: bytes, value: bytes) -> Ask:
    return Ask([native.put(client.key(key), value, flags=FLAG_PREVIOUS)], _previous)


@command("GETDEL", 2, WRITE)
def _getdel(client: Client, key: bytes) -> Ask:
    return Ask([native.delete(client.key(key), flags=FLAG_PREVIOUS)], _previous)


@command("GETEX", -2, WRITE, note="Reads, then sets the TTL.")
def _getex(client: Client, key: bytes, *options: bytes) -> Script[bytes | None]:
    ttl_ms, flags = _expiry_options(client, "getex", options, b"PERSIST")
    value: bytes | None = yield from run(read(key := client.key(key)))
    if value is not None and (flags or ttl_ms is not None):
        yield Ask([native.touch(key, NEVER_MS if ttl_ms is None else ttl_ms)], native.result)
    return value


@command("MSET", -3, WRITE, keys=(1, -1, 2), note="Sets each key separately.")
def _mset(client: Client, *arguments: bytes) -> Ask:
    values = dict(pairs("mset", arguments))
    return Ask([native.put(client.key(key), value) for key, value in values.items()], lambda *_: OK)


@command("MSETNX", -3, WRITE, keys=(1, -1, 2), note="Adds each key separately, and deletes them again if one fails.")
def _msetnx(client: Client, *arguments: bytes) -> Script[int]:
    values = {client.key(key): value for key, value in pairs("msetnx", arguments)}
    entries = yield gather([native.fetch(key) for key in values])
    if any(entry.found for entry in entries):
        return 0
    absent = WriteCondition.IF_ABSENT
    requests = [native.put(key, value, 0, absent, flags=FLAG_METADATA) for key, value in values.items()]
    outcomes = yield each([Ask([request], lambda reply: reply[2] and reply[3]["c"]) for request in requests])
    added = {key: version for key, version in zip(values, outcomes, strict=True) if type(version) is bytes}
    if len(added) == len(values):
        return 1
    yield Ask([native.delete(key, WriteCondition.IF_VERSION, version) for key, version in added.items()], lambda *_: 0)
    for outcome in outcomes:
        if type(outcome) is CommandError:
            raise outcome
    return 0


@command("APPEND", 3, WRITE)
def _append(client: Client, key: bytes, more: bytes) -> Ask:
    def change(entry: Entry) -> Script[tuple[bytes, int]]:
        value = ((yield from string_of(qualified, entry)) or b"") + more
        return value, len(value)

    qualified = client.key(key)
    request = native.put(qualified, more, flags=FLAG_APPEND)
    return Ask([request], native.result, lambda: rewrite(client, qualified, change))


@command("SETRANGE", 4, WRITE, note=OPTIMISTIC)
def _setrange(client: Client, key: bytes, offset: bytes, part: bytes) -> Script[int]:
    at, qualified = integer(offset), client.key(key)
    if at < 0:
        raise CommandError("ERR offset is out of range")

    def change(entry: Entry) -> Script[tuple[bytes | None, int]]:
        value = (yield from string_of(qualified, entry)) or b""
        if not part:
            return None, len(value)
        check_length(at + len(part))
        value = value[:at].ljust(at, b"\0") + part + value[at + len(part) :]
        return value, len(value)

    return rewrite(client, qualified, change)


def whole(number: float) -> int | bytes:
    """Return the result of an integer increment. It is text only if the key held a fraction."""
    return int(number) if number == int(number) and abs(number) <= INTEGER_MAX + 1 else number_text(number)


@command("INCRBY", 3, WRITE, 1)
@command("DECRBY", 3, WRITE, -1)
@command("INCR", 2, WRITE, 1)
@command("DECR", 2, WRITE, -1)
def _increment(client: Client, sign: int, key: bytes, amount: bytes = b"1") -> Ask:
    delta = sign * integer(amount)
    if delta > INTEGER_MAX:
        raise CommandError("ERR decrement would overflow")
    return Ask([[INCREMENT, 0, client.key(key), delta, 0, 0]], lambda reply: whole(reply[2]))


def float_of(amount: bytes) -> float:
    """Parse the amount of a float increment."""
    delta = double(amount)
    if math.isinf(delta):
        raise CommandError(_NOT_FINITE)
    return delta


@command("INCRBYFLOAT", 3, WRITE, note=FLOATS)
def _incrbyfloat(client: Client, key: bytes, amount: bytes) -> Ask:
    delta, qualified = float_of(amount), client.key(key)

    def change(entry: Entry) -> tuple[bytes, bytes]:
        value = entry.string()
        total = delta + (0 if value is None else double(value))
        if not math.isfinite(total):
            raise CommandError(_NOT_FINITE)
        return msgpack.packb(total), number_text(total)

    request = [INCREMENT, 0, qualified, delta, 0, 0]
    return Ask(
        [request], lambda reply: number_text(reply[2]), lambda: rewrite(client, qualified, change, PAYLOAD_MSGPACK)
    )
