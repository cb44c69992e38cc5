"""Sets."""

from collections.abc import Callable, Sequence
from typing import Any, Final

from dynacache.datatypes.arguments import ITEMS_LIMIT
from dynacache.gateway.resp import native
from dynacache.gateway.resp.arguments import at_least, count_of, counted_keys, options, syntax_error
from dynacache.gateway.resp.client import Client
from dynacache.gateway.resp.commands.common import NOT_ATOMIC, drawn, hand_over, random_count, replace
from dynacache.gateway.resp.commands.scans import ONE_PAGE, scan_collection
from dynacache.gateway.resp.mapping import member_bytes, stored_member
from dynacache.gateway.resp.plans import Ask, Plan, Script, converted, gather
from dynacache.gateway.resp.replies import Unordered
from dynacache.gateway.resp.table import ALL_KEYS, NO_KEYS, READ, TWO_KEYS, WRITE, Group

command = Group("Sets")

_Combine = Callable[..., set[bytes]]
_SEPARATELY: Final = "Reads each set separately."


def _shown(members: Sequence[bytes]) -> Unordered:
    return Unordered(map(member_bytes, members))


def _first(members: Sequence[bytes]) -> bytes | None:
    return member_bytes(members[0]) if members else None


@command("SADD", -3, WRITE, "set.add")
@command("SREM", -3, WRITE, "set.remove")
def _change(client: Client, operation: str, key: bytes, *members: bytes) -> Ask:
    return native.call_in_parts(client.key(key), operation, list(map(stored_member, members)), sum)


@command("SMISMEMBER", -3, READ)
def _smismember(client: Client, key: bytes, *members: bytes) -> Ask:
    return native.call_in_parts(client.key(key), "set.contains", list(map(stored_member, members)), native.joined)


@command("SISMEMBER", 3, READ)
def _sismember(client: Client, key: bytes, member: bytes) -> Ask:
    return _smismember(client, key, member).then(lambda found: found[0])


@command("SMEMBERS", 2, READ)
def _smembers(client: Client, key: bytes) -> Ask:
    return native.call(client.key(key), "set.members").then(_shown)


@command("SCARD", 2, READ)
def _scard(client: Client, key: bytes) -> Ask:
    return native.call(client.key(key), "set.size")


@command("SPOP", -2, WRITE)
def _spop(client: Client, key: bytes, *count: bytes) -> Plan:
    if len(count) > 1:
        raise syntax_error()
    wanted = count_of(count[0]) if count else 1
    return converted(native.pop(client.key(key), "set.pop", wanted), _shown if count else _first)


@command("SRANDMEMBER", -2, READ)
def _srandmember(client: Client, key: bytes, *count: bytes) -> Ask:
    if len(count) > 1:
        raise syntax_error()
    wanted = random_count(count[0]) if count else 1
    if 0 <= wanted <= ITEMS_LIMIT:
        ask = native.call(client.key(key), "set.random", wanted)
    else:
        ask = native.call(client.key(key), "set.members").then(lambda members: drawn(client, members, wanted, len))
    return ask.then(lambda members: list(_shown(members)) if count else _first(members))


@command("SMOVE", 4, WRITE, keys=TWO_KEYS, note="Removes, then adds. Not atomic.")
def _smove(client: Client, source: bytes, target: bytes, member: bytes) -> Script[int]:
    source, target, members = client.key(source), client.key(target), [stored_member(member)]
    if not (yield native.call(source, "set.size")):
        return 0
    (is_there,), _ = yield gather([native.call(source, "set.contains", members), native.call(target, "set.size")])
    if source == target or not is_there:
        return int(is_there)
    if not (yield native.call(source, "set.remove", members)):
        return 0
    yield from hand_over(native.call(target, "set.add", members), native.call(source, "set.add", members))
    return 1


def _combined(client: Client, combine: _Combine, keys: Sequence[bytes]) -> Ask:
    asks = [native.call(client.key(key), "set.members") for key in keys]
    return gather(asks).then(lambda sets: sorted(combine(set(sets[0]), *sets[1:])))


@command("SUNION", -2, READ, set.union, keys=ALL_KEYS, note=_SEPARATELY)
@command("SINTER", -2, READ, set.intersection, keys=ALL_KEYS, note=_SEPARATELY)
@command("SDIFF", -2, READ, set.difference, keys=ALL_KEYS, note=_SEPARATELY)
def _algebra(client: Client, combine: _Combine, *keys: bytes) -> Ask:
    return _combined(client, combine, keys).then(_shown)


@command("SUNIONSTORE", -3, WRITE, set.union, keys=ALL_KEYS, note=NOT_ATOMIC)
@command("SINTERSTORE", -3, WRITE, set.intersection, keys=ALL_KEYS, note=NOT_ATOMIC)
@command("SDIFFSTORE", -3, WRITE, set.difference, keys=ALL_KEYS, note=NOT_ATOMIC)
def _store(client: Client, combine: _Combine, target: bytes, *keys: bytes) -> Script[int]:
    members = yield _combined(client, combine, keys)
    yield replace(client.key(target), "set.add", members)
    return len(members)


def intersection_limit(rest: Sequence[bytes]) -> Callable[[Any], int]:
    """Parse ``LIMIT`` of ``SINTERCARD`` and ``ZINTERCARD``; return the function that counts up to it."""
    (text,) = options(rest, {b"LIMIT": 1}).get(b"LIMIT", [b"0"])
    limit = at_least(0, text, "ERR LIMIT can't be negative")
    return lambda members: min(len(members), limit or len(members))


@command("SINTERCARD", -3, READ, keys=NO_KEYS, note=_SEPARATELY)
def _sintercard(client: Client, *arguments: bytes) -> Ask:
    keys, rest = counted_keys(arguments, "ERR Number of keys can't be greater than number of args")
    return _combined(client, set.intersection, keys).then(intersection_limit(rest))


@command("SSCAN", -3, READ, note=ONE_PAGE)
def _sscan(client: Client, key: bytes, cursor: bytes, *rest: bytes) -> Ask:
    return scan_collection(cursor, rest, _smembers(client, key), zip)
