"""Operations on a strong namespace and on locks. Values are unique, so that each read names its write."""

from typing import Any

from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws, Stream
from .operations import Operation

_FIRST_NUMBER = 700_000
_BURST = 4
"""Operations on one key that start within a few milliseconds, so that they overlap."""
_REGISTER = [
    ("get", 5.0), ("set", 2.0), ("add", 2.0), ("replace", 0.5), ("compare_and_set", 2.0), ("get_and_set", 1.0),
    ("delete", 1.5), ("get_and_delete", 0.5),
]  # fmt: skip
_COUNTER = [("get", 1.0), ("increment", 2.0)]
_LOCK = [("lock", 1.0)]
_KEYS = [
    *((("a", _REGISTER), 3.0), (("b", _REGISTER), 3.0), (("count", _COUNTER), 2.0), (("lock", _LOCK), 2.0)),
    *(((f"idle{number}", _REGISTER), 0.4) for number in range(8)),
]
"""Idle keys stay untouched through reconfigurations, and long enough to be reclaimed."""


def operation(number: int, at_s: float, client: int, action: str, name: str, **arguments: Any) -> Operation:
    """Return one operation. Its key is among the arguments, because the other checkers must not read it."""
    return Operation(number, at_s, client, OperationKind.CONSENSUS, b"", {"action": action, "name": name, **arguments})


def draw(options: Options, draws: Draws) -> tuple[Operation, ...]:
    """Return the operations of a run."""
    bursts = int(options.consensus_per_s * options.duration_s / _BURST)
    return tuple(each for index in range(bursts) for each in _burst(options, draws.stream("consensus", index), index))


def _burst(options: Options, stream: Stream, index: int) -> list[Operation]:
    at_s = (index + stream.uniform()) * _BURST / options.consensus_per_s
    (name, mix), operations = stream.weighted(_KEYS), []
    for number in range(_FIRST_NUMBER + _BURST * index, _FIRST_NUMBER + _BURST * (index + 1)):
        action, arguments = stream.weighted(mix), {}
        if action == "lock":
            arguments = {"ttl_s": stream.choice([0.3, 2.0]), "hold_s": round(stream.uniform(0.0, 0.6), 3)}
        elif action in ("set", "add") and stream.chance(0.2):
            arguments = {"ttl_s": stream.choice([0.05, 1.0, 3.0])}
        at_s += stream.uniform(0.0, 0.01)
        client = stream.integer(0, options.clients - 1)
        operations.append(operation(number, round(at_s, 4), client, action, name, **arguments))
    return operations
