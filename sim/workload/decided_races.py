"""Callers race with decided writes through every owner of a key, throughout the run and where faults begin and end."""

from collections.abc import Sequence
from typing import Any, Final

import attrs

from dynacache.common.namespaces.names import qualify
from dynacache.types import Level

from ..faults.schedule import Fault
from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws, Stream
from .operations import Operation, value_of
from .planned_restarts import POP

RACED: Final = qualify("races", b"")
"""A namespace of its own, which no other client invalidates or configures."""

_FIRST_NUMBER: Final = 820_000
_FIRST_RACE_S: Final = 1.0
_APART_S: Final = 1.0
_AROUND_FAULT_S: Final = (-0.01, 0.05, 0.3, 1.1)
"""When races begin, from the start or the end of a fault."""
_RACES_LIMIT: Final = 90
_QUEUES: Final = 2


def draw(options: Options, draws: Draws, schedule: Sequence[Fault]) -> list[Operation]:
    """Return races of ``add``, of ``get_and_set`` and of pops."""
    if not options.decided_races:
        return []
    stream = draws.stream("decided races")
    edges = [fault.at_s + share * fault.arguments.get("duration_s", 0) for fault in schedule for share in (0, 1)]
    moments = [edge_s + after_s for edge_s in edges for after_s in _AROUND_FAULT_S]
    moments += [step * _APART_S + stream.uniform() for step in range(int(options.duration_s / _APART_S))]
    moments = [at_s for at_s in moments if _FIRST_RACE_S <= at_s < options.duration_s]
    races = _Races(options, stream)
    races.fill_queues()
    for at_s in sorted(stream.sample(moments, min(len(moments), _RACES_LIMIT))):
        races.race(at_s)
    return races.operations


@attrs.define
class _Races:
    options: Options
    stream: Stream
    operations: list[Operation] = attrs.field(factory=list)

    def fill_queues(self) -> None:
        jobs = [b"u%d" % number for number in range(_RACES_LIMIT)]
        for index in range(_QUEUES):
            self._call(_FIRST_RACE_S / 2, OperationKind.CALL, b"queue%d" % index, call="list.push_right", given=[jobs])

    def race(self, at_s: float) -> None:
        kind = self.stream.choice([OperationKind.SET_IF_ABSENT, OperationKind.GET_AND_SET, OperationKind.CALL])
        lock = b"lock%d" % len(self.operations)
        index = self.stream.integer(0, _QUEUES - 1)
        for owner in range(self.options.replication_factor):
            call_s = at_s + self.stream.uniform(0, self.options.delay_mean_s)
            if kind is OperationKind.CALL:
                self._call(call_s, kind, b"queue%d" % index, owner=owner, call=POP, given=[1])
            else:
                name = lock if kind is OperationKind.SET_IF_ABSENT else b"baton%d" % index
                self._call(call_s, kind, name, owner=owner, value=value_of(_FIRST_NUMBER + len(self.operations), 0))

    def _call(self, at_s: float, kind: OperationKind, name: bytes, **arguments: Any) -> None:
        client = self.stream.integer(0, self.options.clients - 1)
        gateway = self.stream.integer(0, self.options.nodes - 1)
        arguments = {"level": Level.QUORUM.value, "gateway": gateway, **arguments}
        number = _FIRST_NUMBER + len(self.operations)
        self.operations.append(Operation(number, round(at_s, 5), client, kind, RACED + name, arguments))
