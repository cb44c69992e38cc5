"""One node is away while the other stores turn over several times.

Each key gets a value, a count or a member on all its owners. While the node is away, the key is overwritten or deleted,
and other traffic then evicts that write, its ghost and its hint. Most keys are stored anew just before the node
returns. I31 checks that no read shows their first contents again.
"""

from collections.abc import Iterator
from itertools import count, product
from typing import Any, Final

import attrs

from dynacache.types import Level

from ..faults.draw import node_names
from ..faults.schedule import Fault
from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws, Stream
from ..scenario.placement import owners_of
from .operations import Operation, value_of

PREFIX: Final = b"turned:"
KINDS: Final = ("pause", "stop", "isolate", "crash")
DURATION_S: Final = 48.0
OLD_COUNT: Final = 1_000
OLD_MEMBER: Final = b"u0"

_FIRST_NUMBER: Final = 7_000_000
_LEAVES_S: Final = 3.0
_REPLACED_S: Final = 9.0
_TRAFFIC_S: Final = (11.0, 17.0)
_STORED_ANEW_S: Final = 26.0
_RETURNS_S: Final = 31.0
_LAST_READ_S: Final = DURATION_S - 2.0
_STEP_S: Final = 0.7
_TURNOVERS: Final = 4
_FILLER_BYTES: Final = 2_500
_KEYS_EACH: Final = 2

_SET, _DELETE, _FILL = OperationKind.SET, OperationKind.DELETE, OperationKind.FILL
_ADD, _INCREMENT, _CALL = OperationKind.SET_IF_ABSENT, OperationKind.INCREMENT, OperationKind.CALL


@attrs.frozen
class _Story:
    """The writes of one key: before the node leaves, soon after, and when the others have forgotten both."""

    first: OperationKind
    missed: OperationKind
    anew: tuple[OperationKind, ...] = ()


_STORIES: Final = (
    *[_Story(_SET, _SET)] * 4,
    _Story(_SET, _DELETE),
    _Story(_SET, _SET, (_FILL,)),
    *[_Story(first, _DELETE, (anew,)) for first, anew in product((_SET, _INCREMENT, _CALL), (_FILL, _ADD, _SET))],
    _Story(_SET, _DELETE, (_DELETE, _FILL)),
    _Story(_SET, _DELETE, (_SET, _DELETE, _FILL)),
    _Story(_SET, _DELETE, (_ADD, OperationKind.GET, OperationKind.DELETE_IF_VERSION)),
    _Story(_INCREMENT, _DELETE, (_INCREMENT,)),
    _Story(_INCREMENT, _DELETE, (_INCREMENT, _DELETE, _FILL)),
    _Story(_CALL, _DELETE, (_CALL,)),
    _Story(_CALL, _DELETE, (_CALL, _DELETE, _CALL)),
)


def drawn_options(draws: Draws) -> dict[str, Any]:
    """Return the options of such a run. It has no other fault, so that nothing excuses an old value."""
    stream = draws.stream("options", "turnover")
    return {
        "turnover": stream.choice(KINDS),
        "nodes": stream.choice([3, 4, 3, 3, 3]),
        "partition_count": 16,
        "clients": 3,
        "storage_limit_bytes": 160_000,
        "eviction": stream.choice(["lru", "lru", "s3fifo"]),
        "ghost_share": stream.choice([0.01, 0.25]),
        "hint_target_limit_count": stream.choice([3, 200_000]),
        "exchange_interval_s": stream.choice([10.0, 100.0, 100.0]),  # a periodic round can hide a fault
        "drain_limit_s": 240.0,  # a node starts a round in every second interval
        "fsync": "everysec",
        "compact_above_bytes": 1024 * 1024,
        "duration_s": DURATION_S,
        "operations_per_s": 1.0,
        "faults_per_minute": 0.0,
    }


def faults(options: Options, draws: Draws) -> list[Fault]:
    """Return the absence."""
    if not options.turnover:
        return []
    if options.turnover not in KINDS:
        raise ValueError(f"turnover: got {options.turnover!r}, expected one of {', '.join(KINDS)}")
    length_s = _RETURNS_S - _LEAVES_S
    restarts = {"stop": {"within_s": 1.0, "down_s": length_s}, "crash": {"down_s": length_s}}
    arguments = restarts.get(options.turnover, {"duration_s": length_s})
    return [Fault(_LEAVES_S, options.turnover, {"node": _absent_node(options, draws), **arguments})]


def draw(options: Options, draws: Draws) -> list[Operation]:
    """Return the calls on the checked keys, and the traffic that evicts them."""
    if not options.turnover:
        return []
    calls = _Calls(options, _absent_node(options, draws), draws.stream("turnover calls"))
    for story, key in zip(_STORIES * _KEYS_EACH, calls.keys(), strict=False):
        calls.add_story(story, key)
    calls.add_traffic()
    return [each for each in calls.operations if each.at_s < options.duration_s]


def _absent_node(options: Options, draws: Draws) -> str:
    return draws.stream("turnover node").choice(node_names(options))


@attrs.define
class _Calls:
    options: Options
    absent_node: str
    stream: Stream
    operations: list[Operation] = attrs.field(factory=list)

    def keys(self) -> Iterator[bytes]:
        """Yield keys that the absent node owns."""
        names = (b"%b%d" % (PREFIX, number) for number in count())
        return (key for key in names if self.absent_node in self._owners(key))

    def add_story(self, story: _Story, key: bytes) -> None:
        offset_s = self.stream.uniform()
        self._call(0.3 + offset_s, story.first, key, level=Level.ALL.value, **self._contents(story.first, is_old=True))
        self._call(_REPLACED_S + offset_s, story.missed, key, **self._contents(story.missed))
        for step, kind in enumerate(story.anew):
            self._call(_STORED_ANEW_S + offset_s + step * _STEP_S, kind, key, **self._contents(kind))

        # A read repairs its key, so each key has only one before the last.
        is_collection = story.anew[-1:] == (_CALL,)
        kind = _CALL if is_collection else OperationKind.GET
        reading: dict[str, Any] = {"call": "set.members", "given": []} if is_collection else {}
        owner = self._owners(key).index(self.absent_node)
        at_s = self.stream.uniform(_RETURNS_S + 0.5, _LAST_READ_S - 4.0)
        self._call(at_s, kind, key, level=Level.ONE.value, owner=owner, **reading)
        self._call(_LAST_READ_S + offset_s, kind, key, **reading)

    def add_traffic(self) -> None:
        options = self.options
        capacity_bytes = options.storage_limit_bytes * options.nodes // options.replication_factor
        for index in range(min(1_000, _TURNOVERS * capacity_bytes // _FILLER_BYTES)):
            at_s = self.stream.uniform(*_TRAFFIC_S)
            self._call(at_s, _SET, b"filler%d" % index, value=value_of(self._number(), _FILLER_BYTES))
            self._call(at_s, _DELETE, b"absent%060d" % index)

    def _contents(self, kind: OperationKind, *, is_old: bool = False) -> dict[str, Any]:
        if kind is _INCREMENT:
            return {"delta": OLD_COUNT if is_old else 1}
        if kind is _CALL:
            return {"call": "set.add", "given": [[OLD_MEMBER if is_old else b"u%d" % self._number()]]}
        value = value_of(self._number(), 0)
        if kind is _FILL:
            return {"value": value, "think_s": 0.05, "level": self.stream.choice([Level.ONE, Level.QUORUM]).value}
        return {"value": value} if kind in (_SET, _ADD) else {}

    def _call(self, at_s: float, kind: OperationKind, key: bytes, **arguments: Any) -> None:
        """All calls come from the last client, which avoids an isolated node."""
        arguments = {"level": Level.QUORUM.value, **arguments}
        client = self.options.clients - 1
        self.operations.append(Operation(self._number(), round(at_s, 5), client, kind, key, arguments))

    def _owners(self, key: bytes) -> tuple[str, ...]:
        return owners_of(self.options, node_names(self.options), key)

    def _number(self) -> int:
        return _FIRST_NUMBER + len(self.operations)
