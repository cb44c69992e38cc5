"""Churn in the workload: a stream of new keys that are overwritten, deleted or left to expire, and read later.

On a small store this produces more tombstones and ghosts than fit, as a long-running cache does.
"""

from typing import Any

from dynacache.types import Level

from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws, Stream
from .operations import Operation, value_of

_FIRST_NUMBER = 400_000
_NUMBERS_EACH = 3


def draw(options: Options, draws: Draws) -> tuple[Operation, ...]:
    """Return the operations on all churned keys."""
    count = int(options.churn_keys_per_s * options.duration_s)
    return tuple(each for index in range(count) for each in _one_key(options, draws.stream("churn", index), index))


def _one_key(options: Options, stream: Stream, index: int) -> list[Operation]:
    """Set a key, replace or delete it, and sometimes read it. All at ``strict_quorum``, so I21 checks every read."""
    at_s = index / options.churn_keys_per_s
    plan = [(OperationKind.SET, at_s)]
    at_s += stream.uniform(0.1, 3.0)
    plan.append((OperationKind.DELETE if stream.chance(0.6) else OperationKind.SET, at_s))
    if stream.chance(0.5):
        plan.append((OperationKind.GET, at_s + stream.uniform(0.1, 15.0)))
    operations = []
    for number, (kind, at_s) in enumerate(plan, _FIRST_NUMBER + _NUMBERS_EACH * index):
        arguments: dict[str, Any] = {"level": Level.STRICT_QUORUM.value}
        if kind is OperationKind.SET:
            arguments["value"] = value_of(number, stream.integer(16, 1024))
            if stream.chance(0.4):
                arguments["ttl_s"] = round(stream.uniform(0.5, 3.0), 3)
        client = stream.integer(0, options.clients - 1)
        operations.append(Operation(number, round(at_s, 4), client, kind, b"x%d" % index, arguments))
    return [each for each in operations if each.at_s < options.duration_s]
