"""Keys in constant use on a full cluster, where one node restarts and later another one dies.

The hot keys are written once and then only read. Cold writes and deletes keep the stores evicting and their watermarks
rising. I23 checks that the hot keys stay hits.
"""

from collections.abc import Iterator
from typing import Any

from dynacache.types import Level

from ..faults.draw import node_names
from ..faults.schedule import Fault
from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws
from .operations import Operation, value_of

_FIRST_NUMBER = 340_000
_READ_INTERVAL_S = 0.4
_COLD_KEYS_PER_S = 25

_Planned = tuple[float, OperationKind, bytes, int]
"""A time, an operation, its key and the size of its value."""


def draw(options: Options, draws: Draws) -> tuple[Operation, ...]:
    """Return the operations on the hot keys and on the cold ones."""
    if not options.hot_keys:
        return ()
    operations = []
    for number, (at_s, kind, key, size) in enumerate(_plan(options, draws), _FIRST_NUMBER):
        arguments: dict[str, Any] = {"level": options.read_level if kind is OperationKind.GET else Level.QUORUM.value}
        if size:
            arguments["value"] = value_of(number, size)
        operations.append(Operation(number, round(at_s, 4), number % options.clients, kind, key, arguments))
    return tuple(each for each in operations if each.at_s < options.duration_s)


def _plan(options: Options, draws: Draws) -> Iterator[_Planned]:
    for index in range(options.hot_keys):
        key, first_s = b"hot%d" % index, _READ_INTERVAL_S * index / options.hot_keys
        yield first_s, OperationKind.SET, key, 100
        for turn in range(1, int(options.duration_s / _READ_INTERVAL_S)):
            yield first_s + turn * _READ_INTERVAL_S, OperationKind.GET, key, 0
    for index in range(int(_COLD_KEYS_PER_S * options.duration_s)):
        key, at_s, stream = b"cold%d" % index, index / _COLD_KEYS_PER_S, draws.stream("cold", index)
        if stream.chance(0.5):
            yield at_s, OperationKind.SET, key, stream.integer(2_000, 6_000)
        else:
            yield at_s, OperationKind.DELETE, key, 0


def faults(options: Options, draws: Draws) -> tuple[Fault, ...]:
    """Return a restart, and the death of another node once the first has had time to recover."""
    if not options.hot_keys or "crash" not in options.fault_kinds or options.nodes < 2:
        return ()
    first, second = draws.stream("hot key victims").sample(node_names(options), 2)
    return (
        Fault(round(0.35 * options.duration_s, 3), "crash", {"node": first, "down_s": 0.5}),
        Fault(round(0.9 * options.duration_s, 3), "crash", {"node": second, "down_s": options.duration_s}),
    )
