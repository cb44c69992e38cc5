"""Sorted sets."""

import math
import operator
from collections.abc import Callable, Sequence
from typing import Any, Final

from dynacache.datatypes.operations import SET
from dynacache.datatypes.sorted_sets import COUNT_CHANGED, ONLY_HIGHER, ONLY_LOWER, ONLY_NEW, ONLY_PRESENT
from dynacache.gateway.resp import native
from dynacache.gateway.resp.arguments import count_of, double, integer, one_of, options, slice_of, syntax_error
from dynacache.gateway.resp.client import Client
from dynacache.gateway.resp.commands.common import (
    NOT_ATOMIC,
    POLLED,
    blocking,
    drawn,
    multiple_pop,
    random_count,
    replace,
    timeout_ms_of,
)
from dynacache.gateway.resp.commands.scans import ONE_PAGE, scan_collection
from dynacache.gateway.resp.commands.sets import intersection_limit
from dynacache.gateway.resp.commands.sorted_ranges import (
    Scored,
    by_member,
    read_range,
    score_bounds,
    scored,
    shown_range,
)
from dynacache.gateway.resp.mapping import member_bytes, stored_member
from dynacache.gateway.resp.plans import Ask, Plan, Script, converted, gather, run
from dynacache.gateway.resp.replies import NULL_ARRAY, CommandError, score_text
from dynacache.gateway.resp.table import NO_KEYS, READ, TWO_KEYS, WRITE, Group

command = Group("Sorted sets")

_FLAGS: Final = {b"NX": ONLY_NEW, b"XX": ONLY_PRESENT, b"GT": ONLY_HIGHER, b"LT": ONLY_LOWER, b"CH": COUNT_CHANGED}
_AGGREGATES: Final[dict[bytes, Callable[[float, float], float]]] = {b"SUM": operator.add, b"MIN": min, b"MAX": max}
_KEPT: Final[dict[str, Callable[..., set[bytes]]]] = {
    "union": set.union,
    "inter": set.intersection,
    "diff": set.difference,
}
_SEPARATELY: Final = "Reads each key separately."


@command("ZADD", -4, WRITE, note="`INCR` with a condition reads the score, then adds to it.")
def _zadd(client: Client, key: bytes, *arguments: bytes) -> Plan:
    at = next(
        (at for at, word in enumerate(arguments) if word.upper() not in _FLAGS and word.upper() != b"INCR"),
        len(arguments),
    )
    words, rest = {word.upper() for word in arguments[:at]}, arguments[at:]
    if not rest or len(rest) % 2:
        raise syntax_error()
    if words >= {b"NX", b"XX"}:
        raise CommandError("ERR XX and NX options at the same time are not compatible")
    if len(words & {b"NX", b"GT", b"LT"}) > 1:
        raise CommandError("ERR GT, LT, and/or NX options at the same time are not compatible")
    flags = sum(_FLAGS.get(word, 0) for word in words)
    if b"INCR" in words:
        if len(rest) > 2:
            raise CommandError("ERR INCR option supports a single increment-element pair")
        return _increment_if(client, key, flags, *rest) if flags & ~COUNT_CHANGED else _zincrby(client, key, *rest)
    entries = [stored_member(word) if at % 2 else double(word) for at, word in enumerate(rest)]
    return native.call_in_parts(client.key(key), "sorted_set.add", entries, sum, flags, width=2)


def _increment_if(client: Client, key: bytes, flags: int, amount: bytes, member: bytes) -> Script[float | None]:
    by = double(amount)
    old = yield _zscore(client, key, member)
    if old is None:
        if flags & ONLY_PRESENT:
            return None
        if flags & ONLY_NEW:
            entry = [by, stored_member(member)]
            return by if (yield native.call(client.key(key), "sorted_set.add", entry, ONLY_NEW)) else None
    elif flags & ONLY_NEW or (flags & ONLY_HIGHER and old + by <= old) or (flags & ONLY_LOWER and old + by >= old):
        return None
    score: float = yield _zincrby(client, key, amount, member)
    return score


@command("ZINCRBY", 4, WRITE)
def _zincrby(client: Client, key: bytes, amount: bytes, member: bytes) -> Ask:
    return native.call(client.key(key), "sorted_set.increment", stored_member(member), double(amount))


@command("ZREM", -3, WRITE)
def _zrem(client: Client, key: bytes, *members: bytes) -> Ask:
    return native.call_in_parts(client.key(key), "sorted_set.remove", list(map(stored_member, members)), sum)


@command("ZMSCORE", -3, READ)
def _zmscore(client: Client, key: bytes, *members: bytes) -> Ask:
    return native.call_in_parts(client.key(key), "sorted_set.scores", list(map(stored_member, members)), native.joined)


@command("ZSCORE", 3, READ)
def _zscore(client: Client, key: bytes, member: bytes) -> Ask:
    return _zmscore(client, key, member).then(lambda scores: scores[0])


@command("ZCARD", 2, READ)
def _zcard(client: Client, key: bytes) -> Ask:
    return native.call(client.key(key), "sorted_set.size")


@command("ZRANK", 3, READ, False)
@command("ZREVRANK", 3, READ, True)
def _zrank(client: Client, reverse: bool, key: bytes, member: bytes) -> Ask:
    ask = native.call(client.key(key), "sorted_set.rank", stored_member(member), reverse)
    return ask.then(lambda found: found and found[0])


@command("ZCOUNT", 4, READ)
def _zcount(client: Client, key: bytes, minimum: bytes, maximum: bytes) -> Ask:
    return native.call(client.key(key), "sorted_set.count", *score_bounds(minimum, maximum))


@command("ZLEXCOUNT", 4, READ)
def _zlexcount(client: Client, key: bytes, minimum: bytes, maximum: bytes) -> Ask:
    return by_member(client.key(key), minimum, maximum).then(len)


@command("ZRANGE", -4, READ, None)
@command("ZREVRANGE", -4, READ, (b"REV",))
@command("ZRANGEBYSCORE", -4, READ, (b"BYSCORE",))
@command("ZREVRANGEBYSCORE", -4, READ, (b"BYSCORE", b"REV"))
@command("ZRANGEBYLEX", -4, READ, (b"BYLEX",))
@command("ZREVRANGEBYLEX", -4, READ, (b"BYLEX", b"REV"))
def _zrange(
    client: Client, implied: Sequence[bytes] | None, key: bytes, start: bytes, stop: bytes, *rest: bytes
) -> Ask:
    ask, with_scores = read_range(client.key(key), start, stop, rest, implied)
    return ask.then(lambda entries: shown_range(entries, with_scores))


def _store(client: Client, target: bytes, entries: Scored) -> Script[int]:
    flat = [part for member, score in entries for part in (score, member)]
    yield replace(client.key(target), "sorted_set.add", flat, width=2)
    return len(entries)


@command("ZRANGESTORE", -5, WRITE, keys=TWO_KEYS, note=NOT_ATOMIC)
def _zrangestore(client: Client, target: bytes, key: bytes, start: bytes, stop: bytes, *rest: bytes) -> Script[int]:
    ask, _ = read_range(client.key(key), start, stop, rest, None, stores=True)
    return (yield from _store(client, target, (yield ask)))


@command("ZREMRANGEBYRANK", 4, WRITE, "sorted_set.remove_range", slice_of)
@command("ZREMRANGEBYSCORE", 4, WRITE, "sorted_set.remove_by_score", score_bounds)
def _remove_range(client: Client, operation: str, parse: Callable[..., Any], key: bytes, *bounds: bytes) -> Ask:
    return native.call(client.key(key), operation, *parse(*bounds))


@command("ZREMRANGEBYLEX", 4, WRITE, note="Reads the range, then removes its members.")
def _zremrangebylex(client: Client, key: bytes, minimum: bytes, maximum: bytes) -> Script[int]:
    members = [member for member, _ in (yield by_member(client.key(key), minimum, maximum))]
    return (yield native.call_in_parts(client.key(key), "sorted_set.remove", members, sum)) if members else 0


@command("ZPOPMIN", -2, WRITE, "min")
@command("ZPOPMAX", -2, WRITE, "max")
def _zpop(client: Client, end: str, key: bytes, *count: bytes) -> Plan:
    def convert(flat: list[Any]) -> list[Any]:
        entries = shown_range(scored(flat), True)
        return entries if count else native.joined(entries)

    if len(count) > 1:
        raise syntax_error()
    return converted(native.pop(client.key(key), f"sorted_set.pop_{end}", count_of(*count) if count else 1), convert)


def _take_first(client: Client, keys: Sequence[bytes], end: str, count: int, timeout_ms: float) -> Script[Any]:
    """Pop from the first sorted set that is not empty. Return its name and the members with scores, or None."""
    qualified = list(map(client.key, keys))

    def take(position: int) -> Script[Any]:
        flat = yield from run(native.pop(qualified[position], f"sorted_set.pop_{end}", count))
        return [keys[position], list(shown_range(scored(flat), True))] if flat else None

    return blocking(client, qualified, timeout_ms, "sorted_set.size", take)


@command("BZPOPMIN", -3, f"{WRITE} blocking", "min", keys=(1, -2, 1), note=POLLED)
@command("BZPOPMAX", -3, f"{WRITE} blocking", "max", keys=(1, -2, 1), note=POLLED)
def _blocking_pop(client: Client, end: str, *arguments: bytes) -> Script[Any]:
    taken = yield from _take_first(client, arguments[:-1], end, 1, timeout_ms_of(arguments[-1]))
    return [taken[0], *taken[1][0]] if taken else NULL_ARRAY


@command("ZMPOP", -4, WRITE, False, keys=NO_KEYS)
@command("BZMPOP", -5, f"{WRITE} blocking", True, keys=NO_KEYS, note=POLLED)
def _zmpop(client: Client, blocks: bool, *arguments: bytes) -> Script[Any]:
    keys, end, count, timeout_ms = multiple_pop(arguments, (b"MIN", b"MAX"), blocks)
    return (yield from _take_first(client, keys, end, count, timeout_ms)) or NULL_ARRAY


def _everything(client: Client, key: bytes) -> Ask:
    return native.call(client.key(key), "sorted_set.range").then(scored)


@command("ZRANDMEMBER", -2, READ, note="Reads the whole sorted set.")
def _zrandmember(client: Client, key: bytes, count: bytes | None = None, *rest: bytes) -> Ask:
    wanted = 1 if count is None else random_count(count)
    with_scores = bool(options(rest, {b"WITHSCORES": 0}))

    def convert(entries: Scored) -> Any:
        chosen = shown_range(drawn(client, entries, wanted, lambda entry: len(entry[0])), with_scores)
        return next(iter(chosen), None) if count is None else chosen

    return _everything(client, key).then(convert)


@command("ZSCAN", -3, READ, note=ONE_PAGE)
def _zscan(client: Client, key: bytes, cursor: bytes, *rest: bytes) -> Ask:
    def rows(entries: Scored) -> list[tuple[bytes, bytes]]:
        return [(member_bytes(member), score_text(score)) for member, score in entries]

    return scan_collection(cursor, rest, _everything(client, key), rows)


def _sources(client: Client, name: str, arguments: Sequence[bytes]) -> Script[list[dict[bytes, float]]]:
    """Read the keys after ``numkeys``. The members of a plain set have the score 1."""
    count = integer(arguments[0])
    if count < 1:
        raise CommandError(f"ERR at least 1 input key is needed for '{name}' command")
    if count >= len(arguments):
        raise syntax_error()
    keys = arguments[1 : count + 1]
    entries = yield gather([native.fetch(client.key(key)) for key in keys])
    asks = [
        native.call(client.key(key), "set.members").then(lambda members: dict.fromkeys(members, 1.0))
        if entry.type_code == SET
        else _everything(client, key).then(dict)
        for key, entry in zip(keys, entries, strict=True)
    ]
    sources: list[dict[bytes, float]] = yield gather(asks)
    return sources


def _number(score: float) -> float:
    return 0.0 if math.isnan(score) else score + 0.0


def _combine(operation: str, sources: list[dict[bytes, float]], given: dict[bytes, Sequence[bytes]]) -> Scored:
    weights = [double(word, "ERR weight value is not a float") for word in given.get(b"WEIGHTS", [b"1"] * len(sources))]
    aggregate = _AGGREGATES[one_of(given.get(b"AGGREGATE", [b"SUM"])[0], *_AGGREGATES)]
    members = _KEPT[operation](set(sources[0]), *sources[1:])
    scores: dict[bytes, float] = {}
    for source, weight in zip(sources, weights, strict=True):
        for member in source.keys() & members:
            score = _number(source[member] * weight)
            scores[member] = _number(aggregate(scores[member], score)) if member in scores else score
    return sorted(scores.items(), key=lambda entry: (entry[1], entry[0][1:]))


@command("ZUNION", -3, READ, "union", False, keys=NO_KEYS, note=_SEPARATELY)
@command("ZINTER", -3, READ, "inter", False, keys=NO_KEYS, note=_SEPARATELY)
@command("ZDIFF", -3, READ, "diff", False, keys=NO_KEYS, note=_SEPARATELY)
@command("ZUNIONSTORE", -4, WRITE, "union", True, note=NOT_ATOMIC)
@command("ZINTERSTORE", -4, WRITE, "inter", True, note=NOT_ATOMIC)
@command("ZDIFFSTORE", -4, WRITE, "diff", True, note=NOT_ATOMIC)
def _algebra(client: Client, operation: str, stores: bool, *arguments: bytes) -> Script[Any]:
    sources = yield from _sources(client, f"z{operation}{'store' * stores}", arguments[stores:])
    known = {} if operation == "diff" else {b"WEIGHTS": len(sources), b"AGGREGATE": 1}
    given = options(arguments[stores + 1 + len(sources) :], known if stores else known | {b"WITHSCORES": 0})
    entries = _combine(operation, sources, given)
    return (
        (yield from _store(client, arguments[0], entries)) if stores else shown_range(entries, b"WITHSCORES" in given)
    )


@command("ZINTERCARD", -3, READ, keys=NO_KEYS, note=_SEPARATELY)
def _zintercard(client: Client, *arguments: bytes) -> Script[int]:
    sources = yield from _sources(client, "zintercard", arguments)
    return intersection_limit(arguments[1 + len(sources) :])(set(sources[0]).intersection(*sources[1:]))
