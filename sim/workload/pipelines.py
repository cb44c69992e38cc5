"""Pipelines in the workload: a few operations on one key, sent without waiting for replies.

Each pipeline ends with a read, which shows whether its writes took effect in order.
"""

from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws, Stream
from .operations import Operation, value_of

_FIRST_NUMBER = 600_000
_MAX_STEPS = 6
_KEYS = 3
_ON_VALUES = [
    (OperationKind.GET, 2.0),
    (OperationKind.SET, 3.0),
    (OperationKind.DELETE, 2.0),
    (OperationKind.SET_IF_ABSENT, 1.0),
    (OperationKind.GET_AND_SET, 1.0),
]
_ON_COUNTERS = [(OperationKind.GET, 1.0), (OperationKind.INCREMENT, 3.0), (OperationKind.DELETE, 1.0)]


def draw(options: Options, draws: Draws) -> tuple[Operation, ...]:
    """Return the pipelines of a run."""
    count = int(options.pipelines_per_s * options.duration_s)
    return tuple(_pipeline(options, draws.stream("pipeline", index), index) for index in range(count))


def steps_of(pipeline: Operation) -> list[Operation]:
    """Return a pipeline's operations, numbered in order. ``steps`` holds the kind and consistency level of each."""
    steps = []
    for number, (kind, level) in enumerate(pipeline.arguments["steps"], pipeline.number):
        arguments = {"level": level, "pipeline": pipeline.number}
        arguments |= {flag: True for flag in ("plain", "in_one_send") if pipeline.arguments.get(flag)}
        if kind == OperationKind.GET:
            arguments["full"] = bool(number & 1)
        elif kind == OperationKind.INCREMENT:
            arguments["delta"] = 1
        elif kind == OperationKind.TOUCH:
            arguments["ttl_s"] = pipeline.arguments["ttl_s"]
        elif kind != OperationKind.DELETE:
            arguments["value"] = value_of(number, 20)
        steps.append(Operation(number, pipeline.at_s, pipeline.client, OperationKind(kind), pipeline.key, arguments))
    return steps


def _pipeline(options: Options, stream: Stream, index: int) -> Operation:
    at_s = round((index + stream.uniform()) / options.pipelines_per_s, 4)
    prefix, mix = (b"pc", _ON_COUNTERS) if stream.chance(0.3) else (b"p", _ON_VALUES)
    key = b"%s%d" % (prefix, stream.integer(0, _KEYS - 1))
    kinds = [*(stream.weighted(mix) for _ in range(stream.integer(1, _MAX_STEPS - 1))), OperationKind.GET]
    steps = [[kind.value, options.read_level if kind is OperationKind.GET else options.write_level] for kind in kinds]
    client = stream.integer(0, options.clients - 1)
    return Operation(_FIRST_NUMBER + _MAX_STEPS * index, at_s, client, OperationKind.PIPELINE, key, {"steps": steps})
