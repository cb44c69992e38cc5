"""Bursts of ``get_or_load`` from several hosts, with loaders that are slow, raise or die, and deletes among them."""

from typing import Any, Final

from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws, Stream
from .operations import Operation

LEASE_S: Final = 1.0
MAX_WAIT_S: Final = 30.0
"""Longer than all loaders of a few bursts take, one after the other."""

_FIRST_NUMBER = 760_000
_HOSTS = 3
_KEYS = 3
_BURST = 4


def loader_names(options: Options) -> tuple[str, ...]:
    """Return the hosts that load."""
    return tuple(f"loader{number}" for number in range(_HOSTS if options.loads_per_s else 0))


def draw(options: Options, draws: Draws) -> tuple[Operation, ...]:
    """Return the loads of a run."""
    bursts = int(options.loads_per_s * options.duration_s / _BURST)
    return tuple(each for index in range(bursts) for each in _burst(options, draws.stream("loads", index), index))


def _burst(options: Options, stream: Stream, index: int) -> list[Operation]:
    at_s = (index + stream.uniform()) * _BURST / options.loads_per_s
    key, operations = stream.integer(0, _KEYS - 1), []
    for number in range(_FIRST_NUMBER + _BURST * index, _FIRST_NUMBER + _BURST * (index + 1)):
        arguments: dict[str, Any] = {"load_key": b"loaded%d" % key}
        if stream.chance(0.85):
            arguments["load_s"] = stream.weighted([(0.001, 2), (0.2, 3), (2 * LEASE_S, 1)])
            arguments["ending"] = stream.weighted([("returns", 8), ("raises", 1), ("dies", 1)])
            arguments["stale_s"] = 0 if key else 10
        at_s += stream.choice([0.001, 0.1]) * stream.uniform()
        operations.append(
            Operation(number, round(at_s, 4), stream.integer(0, _HOSTS - 1), OperationKind.LOAD, b"", arguments)
        )
    return operations
