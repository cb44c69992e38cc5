"""A rolling restart of stores that have long been full.

Pages first turn the stores over several times, which fills their ghost tables and raises every watermark. While each
node is away, clients then create sessions, counters and queues, and add to those of the earlier absences. These keys
are small and newer than the pages that are left, so eviction seldom excuses their loss. I1, I5 and I21 check them.
"""

from typing import Any, Final

import attrs

from dynacache.types import Level

from ..faults.draw import node_names
from ..faults.schedule import Fault
from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws, Stream
from .operations import Operation, value_of

_FIRST_NUMBER: Final = 440_000
_TURNOVERS: Final = 3
_PAGE_BYTES: Final = 1_000
_FILLED_S: Final = 3.0
_FIRST_STOP_S: Final = 4.0
_DOWN_S: Final = 5.0
_APART_S: Final = 30.0
"""A node has recovered by then, and a ghost that it forgot on its return has joined the watermark."""
_RESTARTS: Final = 3
_KEYS_EACH: Final = 10
"""The new keys of each type in one absence."""
_LATER_PAGES: Final = 8
"""The pages that are written in one absence."""


def drawn_options(draws: Draws) -> dict[str, Any]:
    """Return the options of such a run. It has no other fault, so that nothing excuses a loss."""
    stream = draws.stream("options", "full restarts")
    return {
        "full_restarts": True,
        "nodes": stream.choice([3, 3, 4]),
        "partition_count": 16,
        "storage_limit_bytes": 200_000,
        "eviction": stream.choice(["lru", "lru", "s3fifo"]),
        "ghost_share": stream.choice([0.045, 0.05, 0.08]),  # up to 20 for each partition; 0.03 gives none
        "hint_target_limit_count": stream.choice([3, 200_000]),
        "fsync": stream.choice(["everysec", "everysec", ""]),
        "compact_above_bytes": 1024 * 1024,
        "duration_s": _FIRST_STOP_S + _RESTARTS * _APART_S,
        "operations_per_s": 0.5,
        "faults_per_minute": 0.0,
    }


def faults(options: Options, draws: Draws) -> list[Fault]:
    """Return the restarts."""
    if not options.full_restarts:
        return []
    nodes = draws.stream("full restart order").sample(node_names(options), _RESTARTS)
    restarts = (
        Fault(_FIRST_STOP_S + index * _APART_S, "stop", {"node": node, "within_s": 1.0, "down_s": _DOWN_S})
        for index, node in enumerate(nodes)
    )
    return [each for each in restarts if each.at_s < options.duration_s]


def draw(options: Options, draws: Draws) -> list[Operation]:
    """Return the pages, and the calls around each restart."""
    if not options.full_restarts:
        return []
    calls = _Calls(options, draws.stream("full restart calls"))
    calls.fill()
    for index, restart in enumerate(faults(options, draws)):
        calls.add_absence(index, restart.at_s)
    return [each for each in calls.operations if each.at_s < options.duration_s]


@attrs.define
class _Calls:
    options: Options
    stream: Stream
    operations: list[Operation] = attrs.field(factory=list)

    def fill(self) -> None:
        options = self.options
        capacity_bytes = options.storage_limit_bytes * options.nodes // options.replication_factor
        for _ in range(min(1_000, _TURNOVERS * capacity_bytes // _PAGE_BYTES)):
            self._write_page(self.stream.uniform(0.2, _FILLED_S))

    def add_absence(self, index: int, stop_s: float) -> None:
        away = stop_s + 1.5, stop_s + _DOWN_S - 0.5
        recovered = stop_s + _APART_S - 3.0, stop_s + _APART_S - 0.5
        for _ in range(_LATER_PAGES):
            self._write_page(self.stream.uniform(*away))
        for number in range(_KEYS_EACH):
            session = b"session:%d:%d" % (index, number)
            self._call(self.stream.uniform(*away), OperationKind.SET, session, value=value_of(self._number(), 40))
            self._call(self.stream.uniform(*recovered), OperationKind.GET, session, level=Level.ONE.value)
        for number in range((index + 1) * _KEYS_EACH):
            queue = b"queue:%d" % number
            job = b"u%d" % self._number()
            self._call(self.stream.uniform(*away), OperationKind.INCREMENT, b"count:%d" % number, delta=1)
            self._call(self.stream.uniform(*away), OperationKind.CALL, queue, call="list.push_right", given=[[job]])

    def _write_page(self, at_s: float) -> None:
        number = self._number()
        self._call(at_s, OperationKind.SET, b"page:%d" % number, value=value_of(number, _PAGE_BYTES))

    def _call(self, at_s: float, kind: OperationKind, key: bytes, **arguments: Any) -> None:
        arguments = {"level": Level.QUORUM.value, **arguments}
        client = self.stream.integer(0, self.options.clients - 1)
        self.operations.append(Operation(self._number(), round(at_s, 5), client, kind, key, arguments))

    def _number(self) -> int:
        return _FIRST_NUMBER + len(self.operations)
