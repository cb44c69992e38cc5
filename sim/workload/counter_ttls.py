"""Counters with a TTL in the workload: increments that set one, touches that change it, and persist.

All increments are positive, so a total that includes expired ones is an overcount.
"""

from typing import Any

from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws, Stream
from .operations import Operation

_FIRST_NUMBER = 500_000
_KEYS = 3
_MIX = [
    ((OperationKind.GET, False), 4.0),
    ((OperationKind.INCREMENT, False), 3.0),
    ((OperationKind.INCREMENT, True), 1.5),
    ((OperationKind.TOUCH, True), 1.5),
    ((OperationKind.TOUCH, False), 1.0),
]
"""Each kind, and whether it gives a TTL. A touch without one is ``persist``."""


def draw(options: Options, draws: Draws) -> tuple[Operation, ...]:
    """Return the operations on these counters."""
    count = int(options.counter_ttls_per_s * options.duration_s)
    return tuple(_operation(options, draws.stream("counter ttl", index), index) for index in range(count))


def _operation(options: Options, stream: Stream, index: int) -> Operation:
    at_s = round((index + stream.uniform()) / options.counter_ttls_per_s, 4)
    kind, has_ttl = stream.weighted(_MIX)
    arguments: dict[str, Any] = {"level": options.read_level if kind is OperationKind.GET else options.write_level}
    if kind is OperationKind.INCREMENT:
        arguments["delta"] = stream.integer(1, 5)
    if has_ttl:
        arguments["ttl_s"] = stream.choice([0.3, 1.0, 5.0, 600.0])
    client, key = stream.integer(0, options.clients - 1), b"w%d" % stream.integer(0, _KEYS - 1)
    return Operation(_FIRST_NUMBER + index, at_s, client, kind, key, arguments)
