"""Commands that combine sorted sets, or store a part of one."""

import math
import operator
from collections.abc import Callable, Sequence
from typing import Any, Final

from dynacache.datatypes.operations import SET
from dynacache.gateway.resp import native
from dynacache.gateway.resp.arguments import double, integer, one_of, options, syntax_error
from dynacache.gateway.resp.client import Caller
from dynacache.gateway.resp.commands.bulk import in_order, make_room, mapped, replace, slices
from dynacache.gateway.resp.commands.common import SEVERAL_KEYS
from dynacache.gateway.resp.commands.sets import combined, intersection_limit
from dynacache.gateway.resp.commands.sorted_ranges import read_range
from dynacache.gateway.resp.mapping import member_bytes
from dynacache.gateway.resp.plans import Cost, Script, gather
from dynacache.gateway.resp.replies import CommandError, Pairs, in_rows
from dynacache.gateway.resp.table import NO_KEYS, READ, TWO_KEYS, WRITE, Group

command = Group("Sorted sets")

_Source = tuple[list[bytes], list[float]]
"""Stored members, and their scores."""
_AGGREGATES: Final[dict[bytes, Callable[[float, float], float]]] = {b"SUM": operator.add, b"MIN": min, b"MAX": max}


def _store(client: Caller, target: bytes, members: Sequence[bytes], scores: Sequence[float]) -> Script[int]:
    flat: list[Any] = [None] * (2 * len(members))
    flat[::2], flat[1::2] = scores, members
    yield from replace(client, client.key(target), "sorted_set.add", flat, 2)
    return len(members)


@command("ZRANGESTORE", -5, WRITE, keys=TWO_KEYS, note=SEVERAL_KEYS)
def _zrangestore(client: Caller, target: bytes, key: bytes, start: bytes, stop: bytes, *rest: bytes) -> Script[int]:
    ask, _ = read_range(client.key(key), start, stop, rest, None, stores=True)
    flat = list((yield ask))
    members = flat[::2]
    yield Cost(min(32 * len(members) + sum(map(len, members)), client.reply_limit_bytes), len(members))
    return (yield from _store(client, target, members, flat[1::2]))


def _sources(client: Caller, name: str, arguments: Sequence[bytes]) -> Script[list[_Source]]:
    """Read the keys after ``numkeys``. The members of a plain set have the score 1."""
    count = integer(arguments[0])
    if count < 1:
        raise CommandError(f"ERR at least 1 input key is needed for '{name}' command")
    if count >= len(arguments):
        raise syntax_error()
    keys = list(map(client.key, arguments[1 : count + 1]))
    entries = yield from make_room(keys)
    asks = [
        native.call(key, "set.members").then(lambda members: (members, [1.0] * len(members)))
        if entry.type_code == SET
        else native.call(key, "sorted_set.range").then(lambda flat: (flat[::2], flat[1::2]))
        for key, entry in zip(keys, entries, strict=True)
    ]
    sources: list[_Source] = yield gather(asks)
    return sources


def _number(score: float) -> float:
    return 0.0 if math.isnan(score) else score + 0.0


def _scores(operation: str, sources: list[_Source], given: dict[bytes, Sequence[bytes]]) -> Script[dict[bytes, float]]:
    weights = [double(word, "ERR weight value is not a float") for word in given.get(b"WEIGHTS", [b"1"] * len(sources))]
    aggregate = _AGGREGATES[one_of(given.get(b"AGGREGATE", [b"SUM"])[0], *_AGGREGATES)]
    kept = None if operation == "union" else set((yield from combined(operation, [names for names, _ in sources])))
    scores: dict[bytes, float] = {}
    for (names, numbers), weight in zip(sources, weights, strict=True):
        for part, part_numbers in zip(slices(names), slices(numbers), strict=True):
            yield Cost(items=len(part))
            for member, number in zip(part, part_numbers, strict=True):
                if kept is None or member in kept:
                    score = _number(number * weight)
                    scores[member] = _number(aggregate(scores[member], score)) if member in scores else score
    return scores


@command("ZUNION", -3, READ, "union", False, keys=NO_KEYS, counted=1, note=SEVERAL_KEYS)
@command("ZINTER", -3, READ, "inter", False, keys=NO_KEYS, counted=1, note=SEVERAL_KEYS)
@command("ZDIFF", -3, READ, "diff", False, keys=NO_KEYS, counted=1, note=SEVERAL_KEYS)
@command("ZUNIONSTORE", -4, WRITE, "union", True, counted=2, note=SEVERAL_KEYS)
@command("ZINTERSTORE", -4, WRITE, "inter", True, counted=2, note=SEVERAL_KEYS)
@command("ZDIFFSTORE", -4, WRITE, "diff", True, counted=2, note=SEVERAL_KEYS)
def _algebra(client: Caller, operation: str, stores: bool, *arguments: bytes) -> Script[Any]:
    sources = yield from _sources(client, f"z{operation}{'store' * stores}", arguments[stores:])
    known = {} if operation == "diff" else {b"WEIGHTS": len(sources), b"AGGREGATE": 1}
    given = options(arguments[stores + 1 + len(sources) :], known if stores else known | {b"WITHSCORES": 0})
    scores = yield from _scores(operation, sources, given)
    sources.clear()
    if stores:
        return (yield from _store(client, arguments[0], list(scores), list(scores.values())))
    entries = yield from in_order((yield from mapped(lambda each: (scores[each], member_bytes(each)), list(scores))))
    if b"WITHSCORES" in given:
        return in_rows(lambda part: Pairs(entry[::-1] for entry in part))(entries)
    return [member for _, member in entries]


@command("ZINTERCARD", -3, READ, keys=NO_KEYS, counted=1, note=SEVERAL_KEYS)
def _zintercard(client: Caller, *arguments: bytes) -> Script[int]:
    sources = yield from _sources(client, "zintercard", arguments)
    count = intersection_limit(arguments[1 + len(sources) :])
    return count((yield from combined("inter", [names for names, _ in sources])))
