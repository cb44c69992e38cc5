"""Collection operations in the workload, on a few keys of each type.

A call depends only on the options and its number, and uses its own random stream. Keys are used in turn, so a call
can compute which earlier calls used its key, and remove what they added.

A member's first byte gives its kind: ``u`` is written by one call, ``c`` by many, and ``n`` is a number that is
only incremented.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final

from dynacache.common.namespaces.names import qualify
from dynacache.types import Level

from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws, Stream
from .operations import Operation, namespaces_of, some_tags

FIRST_NUMBER: Final = 800_000
"""Calls are numbered from here."""

READINGS: Final = {
    "set": "set.members",
    "hash": "hash.get_all",
    "sorted_set": "sorted_set.range",
    "list": "list.range",
    "bitmap": "bitmap.positions",
    "hyperloglog": "hyperloglog.blocks",
}
"""The call that reads a whole collection, by type."""

_MIXED: Final = "mixed"
"""A key that is used as several types and as a plain value."""
_READ_SHARE: Final = 0.25
_BULK_COUNT: Final = (40, 120)
_EARLIER: Final = 12
_CONTENDED: Final = 3
_RAW: Final = 1

_OF_ANY_TYPE: Final = frozenset({OperationKind.DELETE, OperationKind.TOUCH})

_Drawn = tuple[str, list[Any]]


def keys_of_collections(options: Options) -> tuple[tuple[str, bytes], ...]:
    """Return (type, qualified key) of every collection that a run may have."""
    names = [(each, b"%s%d" % (each.encode(), index)) for index in range(options.collections)
             for each in options.collection_types]  # fmt: skip
    spaces = namespaces_of(options)
    return tuple((each, qualify(spaces[place % len(spaces)], name)) for place, (each, name) in enumerate(names))


def draw(options: Options, draws: Draws) -> tuple[Operation, ...]:
    """Return the calls of a run, in order of time."""
    keys = keys_of_collections(options)
    if not keys:
        return ()
    count = int(options.calls_per_s * options.duration_s)
    return tuple(_call(options, draws, number, keys[number % len(keys)], len(keys)) for number in range(count))


def types_of(operations: Iterable[Operation]) -> dict[bytes, str]:
    """Return the type of every key that was only ever used as one collection type."""
    types: dict[bytes, set[str]] = {}
    for operation in operations:
        if operation.kind is OperationKind.CALL:
            types.setdefault(operation.key, set()).add(operation.arguments["call"].split(".")[0])
        elif operation.kind not in _OF_ANY_TYPE:
            types.setdefault(operation.key, set()).add("")
    return {key: next(iter(names)) for key, names in types.items() if len(names) == 1 and "" not in names}


def reading(type_name: str, key: bytes, number: int, client: int) -> Operation:
    """Return the call that reads all of a key at level all."""
    arguments = {"level": Level.ALL.value, "call": READINGS[type_name], "given": []}
    return Operation(number, 0.0, client, OperationKind.CALL, key, arguments)


def _call(options: Options, draws: Draws, number: int, about: tuple[str, bytes], stride: int) -> Operation:
    type_name, key = about
    stream = draws.stream("call", number)
    at_s = (number + stream.uniform()) / options.calls_per_s
    client = stream.integer(0, options.clients - 1)
    place = FIRST_NUMBER + number
    level = options.write_level
    if stream.chance(options.level_mix):
        level = stream.choice([Level.ONE, Level.QUORUM, Level.STRICT_QUORUM, Level.ALL]).value
    whole = stream.uniform()
    if whole < options.collection_delete_share:
        return Operation(place, at_s, client, OperationKind.DELETE, key, {"level": level})
    if whole < options.collection_delete_share + options.collection_ttl_share:
        life = {"ttl_s": stream.choice([None, round(stream.uniform(2.0, 15.0), 3)])}
        return Operation(place, at_s, client, OperationKind.TOUCH, key, {"level": level, **life})
    if type_name == _MIXED:
        if stream.chance(0.2):
            return Operation(place, at_s, client, OperationKind.SET, key, {"level": level, "value": b"%d:" % place})
        type_name = stream.choice(sorted(READINGS))
    given: list[Any] = []
    if stream.chance(_READ_SHARE):
        call = READINGS[type_name]
        level = options.read_level
    else:
        earlier = number - stride * stream.integer(1, _EARLIER)
        count = stream.integer(*_BULK_COUNT) if stream.chance(options.bulk_share) else stream.integer(1, 3)
        call, given = _CALLS[type_name](stream, number, max(earlier, 0), count)
    arguments = {"level": level, "call": call, "given": given}
    if call not in READINGS.values() and (tags := some_tags(options, draws.stream("call tags", number))):
        arguments["tags"] = tags
    return Operation(place, at_s, client, OperationKind.CALL, key, arguments)


def _unique(number: int, place: int = 0) -> bytes:
    return b"u%d.%d" % (number, place)


def _members(stream: Stream, number: int, count: int) -> list[bytes]:
    """Return members that only this call writes, now and then with a contended one among them."""
    contended = [b"c%d" % stream.integer(0, _CONTENDED - 1)] if stream.chance(0.4) else []
    return contended + [_unique(number, place) for place in range(count)]


def _one(stream: Stream, earlier: int) -> bytes:
    """Return a member that others write too, or one that an earlier call may have written."""
    return b"c%d" % stream.integer(0, _CONTENDED - 1) if stream.chance(0.5) else _unique(earlier)


def _set(stream: Stream, number: int, earlier: int, count: int) -> _Drawn:
    kind = stream.weighted([("add", 6), ("remove", 3), ("pop", 0.5)])
    if kind == "add":
        return "set.add", [_members(stream, number, count)]
    return ("set.pop", [1]) if kind == "pop" else ("set.remove", [[_one(stream, earlier)]])


def _hash(stream: Stream, number: int, earlier: int, count: int) -> _Drawn:
    kind = stream.weighted([("set", 6), ("remove", 2), ("increment", 3), ("set_if_absent", 1)])
    if kind == "set":
        fields = _members(stream, number, count)
        return "hash.set", [[part for field in fields for part in (field, _RAW, b"%d" % number)]]
    if kind == "remove":
        return "hash.remove", [[_one(stream, earlier)]]
    if kind == "increment":
        return "hash.increment", [b"n%d" % stream.integer(0, 1), stream.choice([1, 1, 5, -2])]
    return "hash.set_if_absent", [_one(stream, earlier), _RAW, b"%d" % number]


def _sorted_set(stream: Stream, number: int, earlier: int, count: int) -> _Drawn:
    kind = stream.weighted([("add", 6), ("remove", 2), ("increment", 3), ("pop_min", 0.5)])
    if kind == "add":
        members = _members(stream, number, count)
        return "sorted_set.add", [[part for member in members for part in (float(number), member)]]
    if kind == "remove":
        return "sorted_set.remove", [[_one(stream, earlier)]]
    if kind == "increment":
        # Numbers score far above the other members, so that they are never popped.
        return "sorted_set.increment", [b"n%d" % stream.integer(0, 1), stream.choice([1e6, 1e6, 5e6])]
    return "sorted_set.pop_min", [1]


def _list(stream: Stream, number: int, earlier: int, count: int) -> _Drawn:
    kind = stream.weighted(
        [("push_right", 4), ("push_left", 2), ("pop_left", 2), ("pop_right", 0.5), ("remove", 1), ("insert", 1),
         ("trim", 0.1)]
    )  # fmt: skip
    if kind.startswith("push"):
        return f"list.{kind}", [[_unique(number, place) for place in range(count)]]
    if kind.startswith("pop"):
        return f"list.{kind}", [1]
    if kind == "remove":
        return "list.remove", [_unique(earlier), 0]
    if kind == "insert":
        return "list.insert", [_unique(earlier), _unique(number), stream.chance(0.5)]
    return "list.trim", [0, 20]


def _bitmap(stream: Stream, number: int, earlier: int, count: int) -> _Drawn:
    """Calls use the 4,096-bit chunks in turn. The last bits of the first chunk are contended."""
    kind = stream.weighted([("set", 5), ("clear", 1), ("contended", 2)])
    if kind == "contended":
        return "bitmap.set", [4_095 - stream.integer(0, _CONTENDED - 1), stream.chance(0.6)]
    about = number if kind == "set" else earlier
    return "bitmap.set", [about % 3 * 4_096 + about % 4_000, kind == "set"]


def _hyperloglog(stream: Stream, number: int, earlier: int, count: int) -> _Drawn:
    return "hyperloglog.add", [[_unique(number, place) for place in range(count)]]


_CALLS: Final[dict[str, Callable[[Stream, int, int, int], _Drawn]]] = {
    "set": _set,
    "hash": _hash,
    "sorted_set": _sorted_set,
    "list": _list,
    "bitmap": _bitmap,
    "hyperloglog": _hyperloglog,
}
