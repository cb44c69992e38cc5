"""Atomic batches in the workload, mixed with single reads and writes on few keys, so that they conflict.

Each group of keys has its own hash tag. Values are unique, so a version identifies its batch. A batch is recorded
as one record per write, so that the checkers of single writes cover it too. Batches use their own random streams.
"""

from typing import Any

import attrs

from dynacache.common.namespaces.names import DEFAULT, qualify
from dynacache.types import Level

from ..options import Options
from ..recording.history import OperationKind, OperationRecord, Outcome
from ..scenario.draws import Draws, Stream
from .operations import Operation, value_of

GROUPS = 2
KEYS_A_GROUP = 3

_FIRST_NUMBER = 700_000
_NUMBERS_EACH = 8
"""Operation numbers reserved for one batch. Each value is numbered by its position."""
_BATCH_SHARE = 0.6
_READ_SHARE = 0.6
_KINDS = [
    (OperationKind.SET, 6.0),
    (OperationKind.SET_IF_ABSENT, 0.5),
    (OperationKind.SET_IF_PRESENT, 1.0),
    (OperationKind.DELETE, 1.0),
]


@attrs.frozen
class Write:
    """One write of a batch; ``value`` is the delta of an increment, and None of a delete."""

    kind: OperationKind
    key: bytes
    value: Any


def _key(group: int, name: str) -> bytes:
    return qualify(DEFAULT, f"{{b{group}}}:{name}".encode())


def draw(options: Options, draws: Draws) -> tuple[Operation, ...]:
    """Return the batches and the single operations on their keys, in order of time."""
    count = int(options.batches_per_s * options.duration_s)
    return tuple(_operation(options, draws.stream("batch", index), index, count) for index in range(count))


def _operation(options: Options, stream: Stream, index: int, count: int) -> Operation:
    number = _FIRST_NUMBER + _NUMBERS_EACH * index
    at_s = round((index + stream.uniform()) * options.duration_s / count, 4)
    client, group = stream.integer(0, options.clients - 1), stream.integer(0, GROUPS - 1)
    if not stream.chance(_BATCH_SHARE):
        key = _key(group, str(stream.integer(0, KEYS_A_GROUP - 1)))
        if stream.chance(_READ_SHARE):
            about = {"level": options.read_level, "full": True}
            return Operation(number, at_s, client, OperationKind.GET, key, about)
        given = {"level": options.write_level, "value": value_of(number, 20)}
        return Operation(number, at_s, client, OperationKind.SET, key, given)
    level = stream.choice([options.write_level, options.write_level, Level.QUORUM.value])
    names = stream.sample([str(place) for place in range(KEYS_A_GROUP)], stream.integer(2, KEYS_A_GROUP))
    writes: list[list[Any]] = [
        [stream.weighted(_KINDS).value, group, name, stream.integer(options.value_bytes_minimum, 200)] for name in names
    ]
    if stream.chance(0.3):
        writes.append([OperationKind.INCREMENT.value, group, "n", stream.integer(1, 5)])
    return Operation(number, at_s, client, OperationKind.BATCH, b"", {"level": level, "writes": writes})


def writes_of(operation: Operation) -> tuple[Write, ...]:
    """Return what a batch writes, in order."""
    found = []
    for place, (kind, group, name, size) in enumerate(operation.arguments["writes"]):
        value: Any = value_of(operation.number + place, size)
        if kind == OperationKind.INCREMENT:
            value = size
        elif kind == OperationKind.DELETE:
            value = None
        found.append(Write(OperationKind(kind), _key(group, name), value))
    return tuple(found)


def keys_touched(operation: Operation) -> tuple[bytes, ...]:
    """Return the keys of an operation, or none if it does not name single keys."""
    if operation.kind is OperationKind.BATCH:
        return tuple(write.key for write in writes_of(operation))
    return (operation.key,) if operation.key else ()


def records_of(operation: Operation, record: OperationRecord) -> tuple[OperationRecord, ...]:
    """Return an operation's record, or for a batch one record per write."""
    if operation.kind is not OperationKind.BATCH:
        return (record,)
    writes = writes_of(operation)
    results = record.result if record.outcome is Outcome.OK else [None] * len(writes)
    found = []
    for write, result in zip(writes, results, strict=True):
        arguments = {} if write.value is None else {"value": write.value}
        if write.kind is OperationKind.INCREMENT:
            arguments = {"delta": write.value}
        reported = result if write.kind is OperationKind.INCREMENT or result is None else bool(result)
        metadata = record.metadata | {"batch": operation.number}
        found.append(
            attrs.evolve(
                record, kind=write.kind, key=write.key, arguments=arguments, result=reported, metadata=metadata
            )
        )
    return tuple(found)
