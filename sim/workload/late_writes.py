"""Sends every kind of write to a paused node, and overwrites its key as soon as its caller has stopped waiting.

Each *race* has a key of its own, whose first owner is the paused node. The write goes to that node or through another.
In a *double stall*, the node runs just long enough to begin its quorum reads, and resumes soon after a forwarder has
repeated the write. I30 checks that the overwrite stays.
"""

from collections.abc import Callable, Iterable
from itertools import count, product
from typing import Any, Final

import attrs

from dynacache.common.wire import messages as kinds
from dynacache.common.wire.marker_names import PATTERN
from dynacache.common.wire.requests import build
from dynacache.core.backup.entries import Entry, Value
from dynacache.core.redis.programs import LANGUAGE

from ..faults.draw import node_names
from ..faults.schedule import Fault
from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws
from ..scenario.placement import owners_of
from .operations import Operation
from .transactions import PUSH, element_of

DURATION_S: Final = 26.0
CONFIRMED: Final = b"1000"
"""The value of the overwrite. It is a number, so that a late increment would change it."""

_LATE: Final = b"7"
_RAW: Final = kinds.PAYLOAD_RAW
_ENTRY: Final = Entry(0, 1, [Value(_RAW, _LATE)]).packed()


def _program(key: bytes) -> list[Any]:
    return ["", 2, [[b"SET", key, _LATE]], None]


NATIVE: Final[dict[str, Callable[[bytes], list[Any]]]] = {
    "set": lambda key: build(kinds.SET, key=key, payload_flags=_RAW, payload=_LATE, operation_id=key),
    "delete": lambda key: build(kinds.DELETE, key=key, operation_id=key),
    "touch": lambda key: build(kinds.TOUCH, key=key, ttl_ms=200, timeout_ms=0),
    "increment": lambda key: build(kinds.INCREMENT, key=key, delta=1, timeout_ms=0),
    "push": lambda key: build(kinds.CALL, key=key, call=PUSH, arguments=[[element_of(7)]], timeout_ms=0),
    "batch": lambda key: build(kinds.BATCH, requests=[[kinds.SET, key, _RAW, _LATE]], timeout_ms=0),
    "program": lambda key: build(kinds.TRANSACT, keys=[key], language=LANGUAGE, program=_program(key), timeout_ms=0),
    "invalidate": lambda key: build(kinds.INVALIDATE, scope=PATTERN, argument=key, timeout_ms=0, strict=False),
    "set_many": lambda key: build(kinds.WRITE_MANY, keys=[key], values=[_RAW, _LATE], operation_id=key),
    "delete_many": lambda key: build(kinds.WRITE_MANY, keys=[key], operation_id=key),
    "restore": lambda key: build(kinds.RESTORE, key=key, entry=_ENTRY, timeout_ms=0),
}
"""The request of each native write, given its key."""
REDIS: Final = {"SET": [_LATE.decode()], "DEL": [], "INCR": [], "GETDEL": []}
"""The arguments after the key of each Redis command. These have no deadline until a node forwards them."""
NOT_SENT: Final = {
    kinds.LOCK: "it changes no key; the workload of I6 takes locks during pauses",
    kinds.PUBLISH: "it stores nothing, and has no timeout",
    kinds.COMMAND: "it is an operator's command, and has no timeout",
}
"""The writes of the request table that this workload leaves out, and why."""

_FIRST_NUMBER = 6_000_000
_NUMBERS_EACH = 100
_STALLS_AT_S = (1.0, 18.0)
_PREPARED_S = 0.5
_SENT_AFTER_S = 0.01
_READ_AFTER_S = 2.0
_AWAKE_S = 0.0003
"""Less than a round trip."""


@attrs.frozen
class Stall:
    """A pause of one node. In a double stall, it runs for an instant after ``first_s``."""

    node: str
    at_s: float
    duration_s: float
    first_s: float = 0.0

    def faults(self) -> list[Fault]:
        """Return its pauses."""
        spans = [(0.0, self.duration_s)]
        if self.first_s:
            spans = [(0.0, self.first_s), (self.first_s + _AWAKE_S, self.duration_s)]
        return [
            Fault(round(self.at_s + begin_s, 4), "pause", {"node": self.node, "duration_s": round(end_s - begin_s, 4)})
            for begin_s, end_s in spans
        ]


def draw(options: Options, draws: Draws) -> tuple[Operation, ...]:
    """Return a race of each write by each path, in each stall."""
    stalls = enumerate(_stalls(options, draws))
    return tuple(each for index, stall in stalls for each in races(options, stall, [*NATIVE, *REDIS], index))


def faults(options: Options, draws: Draws) -> tuple[Fault, ...]:
    """Return the pauses, in a run that has faults."""
    return tuple(each for stall in _stalls(options, draws) for each in stall.faults()) if options.fault_kinds else ()


def races(options: Options, stall: Stall, writes: Iterable[str], index: int = 0) -> list[Operation]:
    """Return the races of some writes in one stall. A forwarder is no owner, if the cluster has such a node."""
    nodes = node_names(options)
    names = (f"late{index}:{number}" for number in count())
    names = (name for name in names if owners_of(options, nodes, name.encode())[0] == stall.node)
    operations: list[Operation] = []
    for write, is_forwarded in product(writes, (False, True)):
        if write in REDIS and not is_forwarded:
            continue
        name = next(names)
        owners = owners_of(options, nodes, name.encode())
        forwarder = next((node for node in nodes if node not in owners), owners[-1])
        arguments = {
            "write": write,
            "name": name,
            "node": forwarder if is_forwarded else stall.node,
            "send_after_s": _PREPARED_S + _SENT_AFTER_S,
            "read_after_s": stall.duration_s + _READ_AFTER_S,
        }
        number = _FIRST_NUMBER + _NUMBERS_EACH * index + len(operations)
        operations.append(Operation(number, stall.at_s - _PREPARED_S, 0, OperationKind.RACE, b"", arguments))
    return operations


def _stalls(options: Options, draws: Draws) -> list[Stall]:
    """Return a plain stall, shorter than the age at which any message is dropped, and a double one."""
    if not (options.late_writes and options.redis_per_s):
        return []
    stream = draws.stream("late writes")
    nodes = node_names(options)
    plain_s, double_s = stream.sample(_STALLS_AT_S, 2)
    repeat_s = options.write_timeout_ms / 1000
    stalls = [
        Stall(stream.choice(nodes), plain_s, stream.uniform(1.2, 4.8)),
        Stall(stream.choice(nodes), double_s, repeat_s + stream.uniform(0.1, 0.6), stream.uniform(0.4, 0.8)),
    ]
    return [each for each in stalls if each.at_s + each.duration_s + _READ_AFTER_S < options.duration_s]
