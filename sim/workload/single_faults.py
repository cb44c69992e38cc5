"""One fault at a time, while clients use the keys that it affects through all their owners at the default levels.

Each fault hits the first owner of these keys, or its link to another owner. The cluster recovers before the next one.
"""

from collections.abc import Iterator
from itertools import count
from typing import Any, Final

import attrs

from dynacache.common.namespaces.names import qualify
from dynacache.types import Level

from ..faults.draw import node_names
from ..faults.schedule import Fault
from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws, Stream
from ..scenario.machines import workers_beside
from ..scenario.placement import owners_of
from .collection_calls import READINGS
from .operations import Operation, value_of
from .planned_restarts import POP

_PREFIX: Final = qualify("faults", b"")
"""A namespace of its own, which no other client invalidates."""
CONTESTED: Final = _PREFIX + b"once:"
"""The keys begin with it on which no two calls may have the same result."""
KINDS: Final = ("link", "restart", "one_way", "kill", "pause", "slow_disk")

_FIRST_NUMBER: Final = 20_000
_FIRST_FAULT_S: Final = 2.0
_APART_S: Final = 32.0
_LENGTH_S: Final = (9.0, 14.0)
_AFTER_S: Final = 4.0
"""The calls go on for this long after a fault."""
_ROUND_S: Final = 0.25
_LATER_S: Final = 0.3
"""A call that begins this much later than another rarely overlaps it."""
_STOP_S: Final = 1.0
_SLOW_SYNC_S: Final = 4.0
_IDLE_QUEUES: Final = 24
"""More large collections than one round of anti-entropy repairs."""
_IDLE_JOBS: Final = 16
_VALUES: Final = 3


@attrs.frozen
class Outage:
    """One fault of a node's machine, or of its link to the machine of ``peer``."""

    kind: str
    node: str
    peer: str
    begin_s: float
    end_s: float


def duration_s(kinds: tuple[str, ...]) -> float:
    """Return the length of a run with these faults."""
    return _FIRST_FAULT_S + (len(kinds) - 1) * _APART_S + max(_LENGTH_S) + _AFTER_S


def outages(options: Options, draws: Draws) -> Iterator[Outage]:
    """Yield the faults of a run."""
    nodes = node_names(options)
    for index, kind in enumerate(options.single_faults):
        if kind not in KINDS:
            raise ValueError(f"single_faults: got {kind!r}, expected some of {', '.join(KINDS)}")
        stream = draws.stream("single fault", index)
        node, *others = owners_of(options, nodes, b"%d" % stream.bits())
        begin_s = _FIRST_FAULT_S + index * _APART_S
        end_s = round(begin_s + stream.uniform(*_LENGTH_S), 3)
        if others and begin_s < options.duration_s:
            yield Outage(kind, node, stream.choice(others), begin_s, end_s)


def faults(options: Options, draws: Draws) -> list[Fault]:
    """Return the schedule."""
    return [fault for outage in outages(options, draws) for fault in faults_of(options, draws, outage)]


def faults_of(options: Options, draws: Draws, outage: Outage) -> list[Fault]:
    """Return the entries of the schedule that make up one fault."""
    workers, peers = workers_beside(options, outage.node), workers_beside(options, outage.peer)
    length_s = round(outage.end_s - outage.begin_s, 3)
    if outage.kind in ("link", "one_way"):
        cuts = [
            Fault(outage.begin_s, "cut", {"sources": sources, "targets": targets, "duration_s": length_s})
            for sources, targets in ((workers, peers), (peers, workers))
        ]
        return cuts if outage.kind == "link" else [draws.stream("direction", repr(outage.begin_s)).choice(cuts)]
    kind, arguments = {
        "restart": ("stop", {"within_s": _STOP_S, "down_s": length_s - _STOP_S}),
        "kill": ("crash", {"down_s": length_s}),
        "pause": ("pause", {"duration_s": length_s}),
        "slow_disk": ("disk_slow", {"extra_s": _SLOW_SYNC_S, "duration_s": length_s}),
    }[outage.kind]
    return [Fault(outage.begin_s, kind, {"node": worker, **arguments}) for worker in workers]


def draw(options: Options, draws: Draws) -> list[Operation]:
    """Return the calls around each fault."""
    operations: list[Operation] = []
    for index, outage in enumerate(outages(options, draws)):
        _Calls(options, outage, draws.stream("single fault calls", index), operations).plan()
    return [each for each in operations if each.at_s < options.duration_s]


@attrs.define
class _Calls:
    """Adds the calls around one fault to ``operations``."""

    options: Options
    outage: Outage
    stream: Stream
    operations: list[Operation]

    def plan(self) -> None:
        first_s, last_s = self.outage.begin_s - 1.0, self.outage.end_s + _AFTER_S
        rounds = int((last_s - first_s) / _ROUND_S)
        queue, counter = self._new_key(CONTESTED + b"queue"), self._new_key(CONTESTED + b"counter")
        values = [self._new_key(_PREFIX + b"value%d" % index) for index in range(_VALUES)]
        self._fill(queue, rounds)
        self._pop_idle_queues()
        for number in range(rounds):
            at_s = first_s + (number + self.stream.uniform()) * _ROUND_S
            match number % 5:
                case 0:
                    self._twice(at_s, OperationKind.CALL, queue, call=POP, given=[1])
                case 1:
                    self._twice(at_s, OperationKind.INCREMENT, counter, delta=1)
                case 2:
                    self._race(at_s)
                case 3:
                    self._write_and_read(at_s, self.stream.choice(values))
                case _:
                    self._add_after_delete(at_s)

    def _pop_idle_queues(self) -> None:
        """Pop each of many queues once during the fault, and once as the node catches up."""
        for index in range(_IDLE_QUEUES):
            queue = self._new_key(CONTESTED + b"idle%d" % index)
            self._fill(queue, _IDLE_JOBS)
            for at_s in (self.outage.end_s - 2.0 + index / 20, self.outage.end_s + 0.3 + index / 7):
                self._call(at_s, OperationKind.CALL, queue, call=POP, given=[1])

    def _fill(self, queue: bytes, jobs: int) -> None:
        at_s = self.outage.begin_s - self.stream.uniform(1.5, 1.8)
        self._call(at_s, OperationKind.CALL, queue, call="list.push_right", given=[[b"u%d" % n for n in range(jobs)]])

    def _twice(self, at_s: float, kind: OperationKind, key: bytes, **arguments: Any) -> None:
        """Send a call through each of two owners, at once or one after the other."""
        for after_s, owner in zip((0.0, self.stream.choice([0.0, _LATER_S])), self._owners(), strict=False):
            self._call(at_s + after_s, kind, key, owner, **arguments)

    def _race(self, at_s: float) -> None:
        key = self._new_key(CONTESTED + b"race")
        for owner in self._owners():
            self._call(at_s, OperationKind.SET_IF_ABSENT, key, owner, value=self._value())

    def _write_and_read(self, at_s: float, key: bytes) -> None:
        self._call(at_s, OperationKind.SET, key, value=self._value())
        for owner in self._owners():
            self._call(at_s + _LATER_S, OperationKind.GET, key, owner, level=Level.ONE.value, full=False)

    def _add_after_delete(self, at_s: float) -> None:
        """Add to a counter or collection, delete it through any owner, add again a second later, and read it."""
        key = self._new_key(_PREFIX + b"again")
        call, additions = self.stream.choice(
            [
                ("", (1, 2)),
                ("sorted_set.increment", ([b"n0", 1.0], [b"n0", 2.0])),
                ("bitmap.set", ([1, True], [2, True])),
                ("hyperloglog.add", ([[b"u1"]], [[b"u2"]])),
            ]
        )
        deleted_s, added_s = at_s + _LATER_S, at_s + _LATER_S + 1.0
        self._call(deleted_s, OperationKind.DELETE, key)
        for call_s, addition in zip((at_s, added_s), additions, strict=True):
            if call:
                self._call(call_s, OperationKind.CALL, key, call=call, given=addition)
            else:
                self._call(call_s, OperationKind.INCREMENT, key, delta=addition)
        if call:
            reading = READINGS[call.partition(".")[0]]
            self._call(added_s + _LATER_S, OperationKind.CALL, key, call=reading, given=[], level=Level.ONE.value)
        else:
            self._call(added_s + _LATER_S, OperationKind.GET, key, level=Level.ONE.value, full=False)

    def _call(self, at_s: float, kind: OperationKind, key: bytes, owner: int | None = None, **arguments: Any) -> None:
        """Add a call from a native client to one owner of the key, or from an HTTP client to any node."""
        owner = self._owners()[0] if owner is None else owner
        client = self.stream.integer(0, self.options.clients - 1)
        gateway = self.stream.integer(0, self.options.nodes - 1)
        arguments = {"level": Level.QUORUM.value, "owner": owner, "gateway": gateway, **arguments}
        self.operations.append(Operation(self._number(), round(at_s, 5), client, kind, key, arguments))

    def _owners(self) -> list[int]:
        """Return the positions of a key's owners in random order."""
        replicas = self.options.replication_factor
        return self.stream.sample(range(replicas), replicas)

    def _new_key(self, prefix: bytes) -> bytes:
        """Return an unused key whose first owner is the faulty node, and of which its peer is an owner."""
        nodes = node_names(self.options)
        keys = (b"%b:%d:%d" % (prefix, self._number(), suffix) for suffix in count())
        placed = ((key, owners_of(self.options, nodes, key)) for key in keys)
        return next(key for key, owners in placed if owners[0] == self.outage.node and self.outage.peer in owners)

    def _number(self) -> int:
        return _FIRST_NUMBER + len(self.operations)

    def _value(self) -> bytes:
        return value_of(self._number(), 0)
