"""Touches that are in flight when a network partition begins, on keys that are then overwritten or left to expire.

A coordinator that is cut off at the right moment is left with the only extended replica of the old value. Random
operations and faults almost never meet that moment, so this workload brings its own partition.
"""

from itertools import islice
from typing import Any

from dynacache.types import Level

from ..faults.draw import node_names
from ..faults.schedule import Fault
from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws
from ..scenario.placement import owners_of
from .operations import Operation, value_of

_FIRST_NUMBER = 390_000
_KEYS = 24
_OVERWRITTEN_KEYS = 16
"""The others are read once they have expired."""
_TTL_S = 1.5
_CUT_AT_S = 2.0
_CUT_S = 14.0
_MESSAGE_DELAYS = (2, 5)
"""The touches begin this many message delays before the partition."""


def draw(options: Options, draws: Draws) -> tuple[Operation, ...]:
    """Return a set, a touch and a later set or get of some keys that one node coordinates."""
    if not options.touch_races:
        return ()
    node, names = _node(options, draws), (b"touched%d" % number for number in range(1_000))
    keys = (key for key in names if owners_of(options, node_names(options), key)[0] == node)
    operations: list[Operation] = []
    for index, key in enumerate(islice(keys, _KEYS)):
        stream = draws.stream("touch race", index)
        last = OperationKind.SET if index < _OVERWRITTEN_KEYS else OperationKind.GET
        for at_s, kind, ttl_s in (
            (_CUT_AT_S - 1.0, OperationKind.SET, _TTL_S),
            (_CUT_AT_S - stream.uniform(*_MESSAGE_DELAYS) * options.delay_mean_s, OperationKind.TOUCH, 600.0),
            (_CUT_AT_S + stream.uniform(0.2, _CUT_S / 2), last, _TTL_S),
        ):
            number = _FIRST_NUMBER + len(operations)
            arguments: dict[str, Any] = {"level": Level.STRICT_QUORUM.value}
            if kind is not OperationKind.GET:
                arguments["ttl_s"] = ttl_s
            if kind is OperationKind.SET:
                arguments["value"] = value_of(number, 20)
            client = index % options.clients
            operations.append(Operation(number, round(at_s, 5), client, kind, key, arguments))
    return tuple(each for each in operations if each.at_s < options.duration_s)


def faults(options: Options, draws: Draws) -> tuple[Fault, ...]:
    """Return the partition, in a run that has faults."""
    if not (options.touch_races and options.faults_per_minute and options.fault_kinds):
        return ()
    return (Fault(_CUT_AT_S, "isolate", {"node": _node(options, draws), "duration_s": _CUT_S}),)


def _node(options: Options, draws: Draws) -> str:
    return draws.stream("touch race node").choice(node_names(options))
