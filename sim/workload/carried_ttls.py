"""Increments with and without a TTL, at a first owner that has just missed an overwrite behind a broken link.

That node is unaware of the overwrite only for a second or two, so these keys are chosen for each ``cut``. Redis clients
also send ``INCR`` with ``PEXPIRE`` throughout, as rate limiters do.
"""

from collections.abc import Iterator, Sequence
from itertools import count
from typing import Any

from dynacache.types import Level

from ..faults.draw import node_names
from ..faults.schedule import Fault
from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws, Stream
from ..scenario.placement import owners_of
from . import redis
from .operations import Operation, value_of

KEY_PREFIX = b"carried"

_FIRST_NUMBER = 380_000
_FIRST_REDIS_NUMBER = 300_000
_WITH_TTL = ((OperationKind.SET, 1.0),) * 3 + ((OperationKind.DELETE, 2.0),) * 2
_MISSED = (*_WITH_TTL, (OperationKind.DELETE, 0.0), (OperationKind.SET, 0.0), (OperationKind.DELETE, 0.0))
"""The overwrite of each key of a cut, and the TTL of the increment after it."""
_LEAD_S = 0.6
_LENGTH_S = 1.0


def draw(options: Options, draws: Draws, faults: Sequence[Fault]) -> tuple[Operation, ...]:
    """Return the operations on these keys."""
    if not options.carried_ttls:
        return ()
    operations: list[Operation] = []
    numbers = count(_FIRST_NUMBER)
    cuts = [each for each in faults if each.kind == "cut" and _LEAD_S < each.at_s < options.duration_s - _LENGTH_S]
    for index, cut in enumerate(cuts):
        stream = draws.stream("carried ttl", index)
        for (missed, ttl_s), key in zip(_MISSED, _keys_across(options, cut, index), strict=False):
            operations += _history(options, stream, key, missed, ttl_s, cut.at_s, numbers)
    for second in range(int(options.duration_s) if options.redis_per_s else 0):
        operations.append(_rate_limit(draws.stream("rate limit", second), second))
    return tuple(operations)


def _keys_across(options: Options, cut: Fault, index: int) -> Iterator[bytes]:
    """Yield keys whose second owner cannot reach the first."""
    for number in range(100):
        key = KEY_PREFIX + b"%d:%d" % (index, number)
        first, *others = owners_of(options, node_names(options), key)
        if others and others[0] in cut.arguments["sources"] and first in cut.arguments["targets"]:
            yield key


def _history(
    options: Options,
    stream: Stream,
    key: bytes,
    missed: OperationKind,
    ttl_s: float,
    cut_s: float,
    numbers: Iterator[int],
) -> Iterator[Operation]:
    incremented_s = stream.uniform(0.6, _LENGTH_S)
    steps: list[tuple[float, OperationKind, dict[str, Any]]] = [
        (-_LEAD_S, OperationKind.INCREMENT, {"delta": 1}),
        (0.02, missed, {"owner": 1}),
        (incremented_s, OperationKind.INCREMENT, {"delta": 2, "ttl_s": ttl_s} if ttl_s else {"delta": 2}),
    ]
    if missed is OperationKind.DELETE:
        steps.append((incremented_s + 0.6, OperationKind.GET, {}))
    for (offset_s, kind, arguments), number in zip(steps, numbers, strict=False):
        arguments["level"] = Level.QUORUM.value
        if kind is OperationKind.SET:
            arguments["value"] = value_of(number, 20)
        yield Operation(number, round(cut_s + offset_s, 5), options.clients - 1, kind, key, arguments)


def _rate_limit(stream: Stream, second: int) -> Operation:
    key = f"limit{stream.integer(0, 1)}:n"
    commands = [["INCR", key], ["PEXPIRE", key, stream.choice(["1500", "600000"])]]
    rounds = [[stream.choice(["", "multi"]), commands], ["", [["GET", key]]]]
    number = _FIRST_REDIS_NUMBER + redis.NUMBERS_EACH * second
    return redis.operation(number, second + stream.uniform(), stream.integer(0, redis.CLIENTS - 1), 1, rounds)
