"""A workload like that of production: no receipts, and short faults on an otherwise healthy cluster.

Each fault begins in the middle of a burst of sets, additions and gets, so flights and relayed gets are under way.
"""

from collections.abc import Iterator
from functools import partial
from itertools import cycle, islice
from typing import Any, Final

import attrs

from ..faults.draw import node_names
from ..faults.schedule import Fault
from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws, Stream
from ..scenario.machines import workers_beside
from ..scenario.placement import owners_of
from .operations import Operation, value_of

KINDS: Final = ("reset", "cut", "pause", "delay", "slow", "crash", "stop", "drain", "join")

_FIRST_NUMBER: Final = 50_000
_APART_S: Final = 8.0
_LENGTH_S: Final = (0.05, 1.2)
_BURST_CALLS: Final = 24
_BURST_DELAYS: Final = 8
"""A burst lasts for this many mean delays, and its fault begins after three quarters of it."""
_READ_SHARE: Final = 0.4
_FIRST_ADDITION_NUMBER: Final = 55_000
_NEIGHBOR_TRIES: Final = 200


@attrs.frozen
class _Burst:
    """Calls on one key, around a fault of one of its owners."""

    index: int
    key: bytes
    fault_s: float


def _bursts(options: Options) -> Iterator[_Burst]:
    for index in range(int(options.duration_s / _APART_S) if options.production else 0):
        yield _Burst(index, b"burst%d" % index, (index + 0.75) * _APART_S)


def draw(options: Options, draws: Draws) -> list[Operation]:
    """Return the calls of the bursts."""
    calls = [_call(options, draws, burst, step) for burst in _bursts(options) for step in range(_BURST_CALLS)]
    return calls + [each for burst in _bursts(options) for each in _additions(options, draws, burst)]


def _time_s(options: Options, burst: _Burst, step: int) -> float:
    return burst.fault_s + (step / _BURST_CALLS - 0.75) * _BURST_DELAYS * options.delay_mean_s


def _additions(options: Options, draws: Draws, burst: _Burst) -> Iterator[Operation]:
    """Yield writes to a counter and a set that have the burst's owners. The first two create them, a second earlier."""
    owners_for = partial(owners_of, options, node_names(options))
    keys = (b"%b:%d" % (burst.key, number) for number in range(_NEIGHBOR_TRIES))
    neighbors = list(islice((key for key in keys if set(owners_for(key)) == set(owners_for(burst.key))), 2))
    for step, key in zip(range(_BURST_CALLS), cycle(neighbors), strict=False):
        number = _FIRST_ADDITION_NUMBER + burst.index * _BURST_CALLS + step
        client = draws.stream("burst call", number).integer(0, options.clients - 1)
        at_s = burst.fault_s - 1.0 if step < len(neighbors) else _time_s(options, burst, step)
        if key == neighbors[0]:
            arguments: dict[str, Any] = {"level": options.write_level, "delta": 1}
            yield Operation(number, at_s, client, OperationKind.INCREMENT, key, arguments)
        else:
            arguments = {"level": options.write_level, "call": "set.add", "given": [[b"%d" % step]]}
            yield Operation(number, at_s, client, OperationKind.CALL, key, arguments)


def _call(options: Options, draws: Draws, burst: _Burst, step: int) -> Operation:
    number = _FIRST_NUMBER + burst.index * _BURST_CALLS + step
    stream = draws.stream("burst call", number)
    at_s = _time_s(options, burst, step)
    client = stream.integer(0, options.clients - 1)
    if stream.chance(_READ_SHARE):
        return Operation(number, at_s, client, OperationKind.GET, burst.key, {"level": options.read_level})
    arguments = {"level": options.write_level, "value": value_of(number, options.value_bytes_minimum)}
    return Operation(number, at_s, client, OperationKind.SET, burst.key, arguments)


def faults(options: Options, draws: Draws) -> list[Fault]:
    """Return the fault of each burst."""
    kinds = [kind for kind in KINDS if kind in options.fault_kinds and (kind != "join" or options.joiners)]
    found: list[Fault] = []
    for burst in _bursts(options) if kinds and options.replication_factor > 1 else ():
        stream = draws.stream("burst fault", burst.index)
        kind = stream.choice(kinds)
        node, peer = stream.sample(owners_of(options, node_names(options), burst.key), 2)
        arguments = _arguments(kind, node, peer, stream)
        if arguments.get("node") == node:
            found += [Fault(burst.fault_s, kind, arguments | {"node": each}) for each in workers_beside(options, node)]
        else:
            found.append(Fault(burst.fault_s, kind, arguments))
    return found


def _arguments(kind: str, node: str, peer: str, stream: Stream) -> dict[str, Any]:
    length_s = round(stream.uniform(*_LENGTH_S), 3)
    by_kind: dict[str, dict[str, Any]] = {
        "reset": {"first": node, "second": peer},
        "cut": {"sources": [node], "targets": [peer], "duration_s": length_s},
        "pause": {"node": node, "duration_s": length_s},
        "delay": {"node": node, "extra_s": length_s / 2, "duration_s": length_s},
        "slow": {"node": node, "factor_s": 0.02, "duration_s": length_s},
        "crash": {"node": node, "down_s": length_s},
        "stop": {"node": node, "within_s": 1.0, "down_s": length_s},
        "drain": {"node": node, "duration_s": length_s},
        "join": {"node": "j1"},
    }
    return by_kind[kind]


def without_receipt(operation: Operation) -> Operation:
    """Return an operation whose gets and sets ask for nothing but their result."""
    if operation.kind not in (OperationKind.GET, OperationKind.SET, OperationKind.FILL, OperationKind.PIPELINE):
        return operation
    return attrs.evolve(operation, arguments=operation.arguments | {"plain": True})
