"""Gets, sets and deletes at level ``strong``, on keys that no other level writes."""

from typing import Any

from dynacache.types import Level

from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws, Stream
from .operations import Operation, value_of

_FIRST_NUMBER = 300_000
_KEYS = 2
_BURST = 4
"""Operations on one key that start within a few milliseconds, so that they overlap."""
_MIX = [(OperationKind.GET, 5.0), (OperationKind.SET, 4.0), (OperationKind.DELETE, 1.0)]


def draw(options: Options, draws: Draws) -> tuple[Operation, ...]:
    """Return the strong operations of a run."""
    bursts = int(options.strong_per_s * options.duration_s / _BURST)
    return tuple(each for index in range(bursts) for each in _burst(options, draws.stream("strong", index), index))


def _burst(options: Options, stream: Stream, index: int) -> list[Operation]:
    at_s = (index + stream.uniform()) * _BURST / options.strong_per_s
    key, operations = b"r%d" % stream.integer(0, _KEYS - 1), []
    for number in range(_FIRST_NUMBER + _BURST * index, _FIRST_NUMBER + _BURST * (index + 1)):
        kind = stream.weighted(_MIX)
        arguments: dict[str, Any] = {"level": Level.STRONG.value}
        if kind is OperationKind.SET:
            arguments["value"] = value_of(number, 20)
        elif kind is OperationKind.GET:
            arguments["full"] = stream.chance(0.5)
        at_s += stream.uniform(0.0, 0.01)
        operations.append(
            Operation(number, round(at_s, 4), stream.integer(0, options.clients - 1), kind, key, arguments)
        )
    return operations
