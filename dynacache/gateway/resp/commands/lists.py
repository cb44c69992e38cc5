"""Lists."""

from collections.abc import Sequence
from typing import Any, Final

from dynacache.errors import InvalidRequest
from dynacache.gateway.resp import native
from dynacache.gateway.resp.arguments import (
    at_least,
    count_of,
    integer,
    one_of,
    options,
    slice_of,
    wrong_count,
)
from dynacache.gateway.resp.client import Client
from dynacache.gateway.resp.commands.common import POLLED, blocking, hand_over, multiple_pop, timeout_ms_of
from dynacache.gateway.resp.mapping import element_bytes, stored_element
from dynacache.gateway.resp.plans import Ask, Plan, Script, converted, each, gather, run
from dynacache.gateway.resp.replies import NULL_ARRAY, OK, CommandError
from dynacache.gateway.resp.table import NO_KEYS, READ, TWO_KEYS, WRITE, Group

command = Group("Lists")

_SIDES: Final = (b"LEFT", b"RIGHT")
_MOVED: Final = "Pops, then pushes. The element is lost if this node dies in between."
_IF_PRESENT: Final = "Checks that the list exists, then pushes."


def _shown(elements: Sequence[bytes]) -> list[bytes]:
    return list(map(element_bytes, elements))


def _side(word: bytes) -> str:
    return one_of(word, *_SIDES).decode().lower()


@command("LPUSH", -3, WRITE, "left")
@command("RPUSH", -3, WRITE, "right")
def _push(client: Client, side: str, key: bytes, *values: bytes) -> Ask:
    elements = list(map(stored_element, values))
    return native.call_in_parts(client.key(key), f"list.push_{side}", elements, lambda lengths: lengths[-1])


@command("LPUSHX", -3, WRITE, "left", note=_IF_PRESENT)
@command("RPUSHX", -3, WRITE, "right", note=_IF_PRESENT)
def _pushx(client: Client, side: str, key: bytes, *values: bytes) -> Script[int]:
    return (yield _push(client, side, key, *values)) if (yield _llen(client, key)) else 0


@command("LPOP", -2, WRITE, "left")
@command("RPOP", -2, WRITE, "right")
def _pop(client: Client, side: str, key: bytes, *count: bytes) -> Plan:
    if len(count) > 1:
        raise wrong_count(f"{side[0]}pop")
    wanted = count_of(count[0]) if count else 1
    if not wanted:
        return _llen(client, key).then(lambda length: [] if length else NULL_ARRAY)
    popped = native.pop(client.key(key), f"list.pop_{side}", wanted)
    if count:
        return converted(popped, lambda elements: _shown(elements) or NULL_ARRAY)
    return converted(popped, lambda elements: element_bytes(elements[0]) if elements else None)


@command("LLEN", 2, READ)
def _llen(client: Client, key: bytes) -> Ask:
    return native.call(client.key(key), "list.length")


@command("LRANGE", 4, READ)
def _lrange(client: Client, key: bytes, start: bytes, stop: bytes) -> Ask:
    return native.call(client.key(key), "list.range", *slice_of(start, stop)).then(_shown)


@command("LINDEX", 3, READ)
def _lindex(client: Client, key: bytes, index: bytes) -> Ask:
    ask = native.call(client.key(key), "list.get", integer(index))
    return ask.then(lambda element: None if element is None else element_bytes(element))


@command("LSET", 4, WRITE)
def _lset(client: Client, key: bytes, index: bytes, value: bytes) -> Ask:
    def convert(outcomes: list[Any]) -> str:
        if outcomes[0] is None:
            return OK
        cause = outcomes[0].cause
        is_missing = isinstance(cause, InvalidRequest) and str(cause).endswith("of length 0")
        raise CommandError("ERR no such key") if is_missing else outcomes[0]

    return each([native.call(client.key(key), "list.set", integer(index), stored_element(value))]).then(convert)


@command("LINSERT", 5, WRITE, note="Fails after about 30 nested inserts between the same neighbors.")
def _linsert(client: Client, key: bytes, where: bytes, pivot: bytes, value: bytes) -> Ask:
    before = one_of(where, b"BEFORE", b"AFTER") == b"BEFORE"
    insert = native.call(client.key(key), "list.insert", stored_element(pivot), stored_element(value), before)
    return gather([_llen(client, key), insert]).then(lambda found: found[1] or (-1 if found[0] else 0))


@command("LREM", 4, WRITE)
def _lrem(client: Client, key: bytes, count: bytes, value: bytes) -> Ask:
    return native.call(client.key(key), "list.remove", stored_element(value), integer(count))


@command("LTRIM", 4, WRITE)
def _ltrim(client: Client, key: bytes, start: bytes, stop: bytes) -> Ask:
    return native.call(client.key(key), "list.trim", *slice_of(start, stop)).then(lambda _: OK)


@command("LPOS", -3, READ)
def _lpos(client: Client, key: bytes, value: bytes, *rest: bytes) -> Ask:
    given = {name: values[0] for name, values in options(rest, {b"RANK": 1, b"COUNT": 1, b"MAXLEN": 1}).items()}
    if not given:
        return native.call(client.key(key), "list.position", stored_element(value))
    rank = integer(given.get(b"RANK", b"1"))
    if not rank:
        raise CommandError(
            "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to"
            " start from the end of the list"
        )
    count = at_least(0, given.get(b"COUNT", b"1"), "ERR COUNT can't be negative")
    most = at_least(0, given.get(b"MAXLEN", b"0"), "ERR MAXLEN can't be negative")

    def convert(elements: list[bytes]) -> Any:
        indexes = range(len(elements))[:: 1 if rank > 0 else -1][: most or None]
        found = [index for index in indexes if element_bytes(elements[index]) == value][abs(rank) - 1 :]
        return found[: count or None] if b"COUNT" in given else next(iter(found), None)

    return native.call(client.key(key), "list.range").then(convert)


def _take_first(client: Client, keys: Sequence[bytes], side: str, count: int, timeout_ms: float) -> Script[Any]:
    """Pop from the first list that is not empty. Return its name and the elements, or None."""
    qualified = list(map(client.key, keys))

    def take(position: int) -> Script[Any]:
        elements = yield from run(native.pop(qualified[position], f"list.pop_{side}", count))
        return [keys[position], _shown(elements)] if elements else None

    return blocking(client, qualified, timeout_ms, "list.length", take)


@command("BLPOP", -3, f"{WRITE} blocking", "left", keys=(1, -2, 1), note=POLLED)
@command("BRPOP", -3, f"{WRITE} blocking", "right", keys=(1, -2, 1), note=POLLED)
def _blocking_pop(client: Client, side: str, *arguments: bytes) -> Script[Any]:
    taken = yield from _take_first(client, arguments[:-1], side, 1, timeout_ms_of(arguments[-1]))
    return [taken[0], taken[1][0]] if taken else NULL_ARRAY


@command("LMPOP", -4, WRITE, False, keys=NO_KEYS)
@command("BLMPOP", -5, f"{WRITE} blocking", True, keys=NO_KEYS, note=POLLED)
def _lmpop(client: Client, blocks: bool, *arguments: bytes) -> Script[Any]:
    keys, side, count, timeout_ms = multiple_pop(arguments, _SIDES, blocks)
    return (yield from _take_first(client, keys, side, count, timeout_ms)) or NULL_ARRAY


@command("BLMOVE", 6, f"{WRITE} blocking", keys=TWO_KEYS, note=f"{_MOVED} {POLLED}")
@command("LMOVE", 5, WRITE, keys=TWO_KEYS, note=_MOVED)
def _lmove(client: Client, source: bytes, target: bytes, origin: bytes, end: bytes, *timeout: bytes) -> Script[Any]:
    source, target, taken_at, put_at = client.key(source), client.key(target), _side(origin), _side(end)

    def take(_: int) -> Script[bytes | None]:
        yield native.call(target, "list.length")  # refuses another type before anything is popped
        elements = yield native.call(source, f"list.pop_{taken_at}", 1)
        if not elements:
            return None
        push = native.call(target, f"list.push_{put_at}", elements)
        yield from hand_over(push, native.call(source, f"list.push_{taken_at}", elements))
        return element_bytes(elements[0])

    moved = yield from blocking(client, [source], timeout_ms_of(*timeout) if timeout else 0, "list.length", take)
    return NULL_ARRAY if moved is None and timeout and not client.is_executing else moved


@command("BRPOPLPUSH", 4, f"{WRITE} blocking", keys=TWO_KEYS, note=f"{_MOVED} {POLLED}")
@command("RPOPLPUSH", 3, WRITE, keys=TWO_KEYS, note=_MOVED)
def _rpoplpush(client: Client, source: bytes, target: bytes, *timeout: bytes) -> Script[Any]:
    return _lmove(client, source, target, b"RIGHT", b"LEFT", *timeout)
