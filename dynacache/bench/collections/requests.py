"""Equivalent collection requests for dynacache and Redis.

Reads alternate with writes, so that ranks and ranges are not served from an untouched index. Each batch undoes the
growth of the one before it.
"""

from collections.abc import Iterator
from random import Random
from typing import Any, Final, NamedTuple

import attrs

from dynacache.datatypes.bit_chunks import chunks_of
from dynacache.datatypes.operations import OPERATIONS
from dynacache.wire.messages import PAYLOAD_MSGPACK

__all__ = [
    "BIT_SPREAD",
    "MEMBER_BYTES",
    "RANGE_COUNT",
    "SPEED_TYPES",
    "Asked",
    "Step",
    "fill",
    "member_name",
    "removal",
    "steps",
]

MEMBER_BYTES: Final = 16
"""Length of members, fields, and values of a list; those of a hash are numbers of one digit."""
BIT_SPREAD: Final = 8
"""Distance between the set bits of a bitmap."""
RANGE_COUNT: Final = 10
SPEED_TYPES: Final = ("set", "hash", "list", "sorted_set")
"""Types whose operations `steps` knows."""

_FILL_COUNT: Final = 1_000
_NUMBERS: Final = {operation.name: number for number, operation in OPERATIONS.items()}


class Asked(NamedTuple):
    """One request."""

    call: int
    """The number of the operation."""
    arguments: list[Any]
    command: tuple[bytes, ...]
    """What Redis is asked; the key stands second."""
    lines: int = 1
    """Lines of its answer."""


@attrs.frozen
class Step:
    """A batch of requests for the same operation."""

    operation: str
    writes: bool
    requests: list[Asked]


def member_name(number: int) -> bytes:
    """Return the name of a member, or the value of an item."""
    return b"%0*d" % (MEMBER_BYTES, number)


def steps(type_name: str, key: bytes, size: int, depth: int, seed: int) -> Iterator[Step]:
    """Yield batches of ``depth`` requests to a collection of ``size`` members, without end."""
    draws, fresh = Random(seed), size
    makers = {"set": _set_steps, "hash": _hash_steps, "list": _list_steps, "sorted_set": _sorted_set_steps}
    while True:
        for operation, asked in makers[type_name](key, size, range(fresh, fresh + depth), draws):
            yield Step(operation, OPERATIONS[asked[0].call].writes, asked)
        fresh += depth


_Named = Iterator[tuple[str, list[Asked]]]


def _set_steps(key: bytes, size: int, fresh: range, draws: Random) -> _Named:
    names, drawn = [member_name(number) for number in fresh], [member_name(draws.randrange(size)) for _ in fresh]
    yield "add", [Asked(_NUMBERS["set.add"], [[name]], (b"SADD", key, name)) for name in names]
    yield "contains", [Asked(_NUMBERS["set.contains"], [[name]], (b"SISMEMBER", key, name)) for name in drawn]
    yield "remove", [Asked(_NUMBERS["set.remove"], [[name]], (b"SREM", key, name)) for name in names]


def _hash_steps(key: bytes, size: int, fresh: range, draws: Random) -> _Named:
    fields = [member_name(draws.randrange(size)) for _ in fresh]
    number = _NUMBERS["hash.increment"]
    yield "increment", [Asked(number, [field, 1], (b"HINCRBY", key, field, b"1")) for field in fields]


def _list_steps(key: bytes, size: int, fresh: range, draws: Random) -> _Named:
    values = [member_name(number) for number in fresh]
    yield "push", [Asked(_NUMBERS["list.push_right"], [[value]], (b"RPUSH", key, value)) for value in values]
    yield "pop", [Asked(_NUMBERS["list.pop_left"], [1], (b"LPOP", key), 2) for _ in fresh]
    indexes = [draws.randrange(size) for _ in fresh]
    yield "get", [Asked(_NUMBERS["list.get"], [index], (b"LINDEX", key, b"%d" % index), 2) for index in indexes]
    starts = [draws.randrange(size - RANGE_COUNT + 1) for _ in fresh]
    number, lines = _NUMBERS["list.range"], 1 + 2 * RANGE_COUNT
    yield (
        f"range of {RANGE_COUNT}",
        [
            Asked(
                number,
                [start, start + RANGE_COUNT],
                (b"LRANGE", key, b"%d" % start, b"%d" % (start + RANGE_COUNT - 1)),
                lines,
            )
            for start in starts
        ],
    )


def _sorted_set_steps(key: bytes, size: int, fresh: range, draws: Random) -> _Named:
    scored = [(member_name(draws.randrange(size)), draws.randrange(10**6)) for _ in fresh]
    drawn = [member_name(draws.randrange(size)) for _ in fresh]
    starts = [draws.randrange(size - RANGE_COUNT + 1) for _ in fresh]
    number = _NUMBERS["sorted_set.add"]
    yield (
        "change a score",
        [Asked(number, [[float(to), name]], (b"ZADD", key, b"%d" % to, name)) for name, to in scored],
    )
    yield "rank", [Asked(_NUMBERS["sorted_set.rank"], [name], (b"ZRANK", key, name)) for name in drawn]
    number, lines = _NUMBERS["sorted_set.range"], 1 + 4 * RANGE_COUNT
    yield (
        f"range of {RANGE_COUNT}",
        [
            Asked(
                number,
                [start, start + RANGE_COUNT],
                (b"ZRANGE", key, b"%d" % start, b"%d" % (start + RANGE_COUNT - 1), b"WITHSCORES"),
                lines,
            )
            for start in starts
        ],
    )


def fill(type_name: str, key: bytes, size: int) -> Iterator[Asked]:
    """Yield requests that make a collection of ``size`` members, thousands in each."""
    for start in range(0, size, _FILL_COUNT):
        numbers = range(start, min(start + _FILL_COUNT, size))
        names = [member_name(number) for number in numbers]
        match type_name:
            case "set":
                yield Asked(_NUMBERS["set.add"], [names], (b"SADD", key, *names))
            case "hash":
                entries = [part for name in names for part in (name, PAYLOAD_MSGPACK, b"\x01")]
                words = _alternating(names, [b"1"] * len(names))
                yield Asked(_NUMBERS["hash.set"], [entries], (b"HSET", key, *words))
            case "list":
                yield Asked(_NUMBERS["list.push_right"], [names], (b"RPUSH", key, *names))
            case "sorted_set":
                scored = _alternating([float(number) for number in numbers], names)
                words = _alternating([b"%d" % number for number in numbers], names)
                yield Asked(_NUMBERS["sorted_set.add"], [scored], (b"ZADD", key, *words))
            case "bitmap":
                offsets = [number * BIT_SPREAD for number in numbers]
                words = [word for offset in offsets for word in (b"SET", b"u1", b"%d" % offset, b"1")]
                command = (b"BITFIELD", key, *words)
                yield Asked(_NUMBERS["bitmap.merge_in"], [chunks_of(offsets)], command, 1 + len(offsets))
            case _:
                assert type_name == "hyperloglog", type_name
                yield Asked(_NUMBERS["hyperloglog.add"], [names], (b"PFADD", key, *names))


def removal(type_name: str, size: int) -> Iterator[tuple[int, list[Any]]]:
    """Yield the calls that remove every member of a set, hash, sorted set or list."""
    if type_name == "list":
        yield _NUMBERS["list.trim"], [0, 0]
        return
    for start in range(0, size, _FILL_COUNT):
        names = [member_name(number) for number in range(start, min(start + _FILL_COUNT, size))]
        yield _NUMBERS[f"{type_name}.remove"], [names]


def _alternating(first: list[Any], second: list[Any]) -> list[Any]:
    return [part for pair in zip(first, second, strict=True) for part in pair]
