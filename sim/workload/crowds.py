"""A *crowd* of connections writes to the keys of one slow or paused node, all through another node.

It needs more than that node's credit, so its writes wait, and native ones are refused as busy (I32). Meanwhile
*bystanders* write to the keys of the other nodes (I33). Each operation is one connection, which increments new keys one
after the other and repeats nothing.
"""

from collections.abc import Iterator
from itertools import count, islice
from typing import Final

from ..faults.draw import node_names
from ..faults.schedule import Fault
from ..options import Options
from ..recording.history import OperationKind
from ..scenario.placement import owners_of
from .operations import Operation

PAUSE_S: Final = 0.1
"""Between an answer and the connection's next write."""
DURATION_S: Final = 6.0
FAULTS: Final = {"pause": {}, "delay": {"extra_s": 0.15}, "slow": {"factor_s": 0.2}}
"""The kinds of fault that slow a node down, with their arguments."""

_ENTRY: Final = "n1"
_SLOW: Final = "n2"
_FIRST_NUMBER: Final = 8_600_000
_BEGIN_S: Final = 1.0
_CROWD_WRITES: Final = 2
_BYSTANDER_WRITES: Final = 20


def fault(kind: str) -> Fault:
    """Return the fault of the slow node."""
    return Fault(_BEGIN_S, kind, {"node": _SLOW, "duration_s": 2.0, **FAULTS[kind]})


def connections(options: Options) -> list[Operation]:
    """Return a crowd and a bystander of each protocol."""
    operations: list[Operation] = []
    for is_bystander in (False, True):
        names = _names(options, need_slow_node=not is_bystander)
        for is_redis in (False, True) * (1 if is_bystander else 3 * options.pacing_credit):
            own_names = list(islice(names, _BYSTANDER_WRITES if is_bystander else _CROWD_WRITES))
            arguments = {"node": _ENTRY, "names": own_names, "is_redis": is_redis, "is_bystander": is_bystander}
            number = _FIRST_NUMBER + len(operations)
            operations.append(Operation(number, _BEGIN_S, 0, OperationKind.CROWD, b"", arguments))
    return operations


def _names(options: Options, *, need_slow_node: bool) -> Iterator[str]:
    nodes = node_names(options)
    for number in count():
        name = f"crowd:{number}"
        if (owners_of(options, nodes, name.encode())[0] == _SLOW) == need_slow_node:
            yield name
