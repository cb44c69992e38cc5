"""Builds a scenario from a list of operations and faults."""

from itertools import islice
from typing import Any

import attrs

from dynacache.common.placement.partitions import key_hash

from ..faults.draw import node_names
from ..faults.schedule import Fault
from ..options import Options
from ..recording.history import OperationKind
from ..runner.run import Scenario
from ..scenario.placement import owners_of, placement_of
from ..workload.operations import Operation


@attrs.define
class Script:
    """Builds a scenario that has only the given operations and faults."""

    options: Options
    operations: list[Operation] = attrs.field(factory=list)
    faults: list[Fault] = attrs.field(factory=list)

    @classmethod
    def of(cls, **fixed: Any) -> "Script":
        """Start a scenario, of three nodes by default, whose clients know the topology."""
        plain = {"seed": 1, "faults_per_minute": 0.0, "keys": 1, "counters": 0, "clients": 2}
        script = cls(Options(**(plain | fixed)))
        for client in range(script.options.clients):
            script.get(0.1, key=b"first", client=client)
        return script

    def owners(self, key: bytes = b"k0") -> tuple[str, ...]:
        """Return a key's owners in order; clients ask the first, if they reach it."""
        return owners_of(self.options, node_names(self.options), key)

    def owners_with(self, joiner: str, key: bytes = b"k0") -> tuple[str, ...]:
        """Return a key's owners after a join, followed by the other nodes in preference order."""
        placement = placement_of(self.options, (*node_names(self.options), joiner))
        return placement.preference(key_hash(key) >> placement.shift)

    def keys_of(self, owners: tuple[str, ...], count: int, prefix: bytes = b"k") -> list[bytes]:
        """Return so many keys whose owners are these, in this order."""
        keys = (b"%b%d" % (prefix, number) for number in range(10_000))
        return list(islice((key for key in keys if self.owners(key) == owners), count))

    def at(
        self, at_s: float, kind: OperationKind, key: bytes = b"k0", client: int = 0, level: int = 2, **arguments: Any
    ) -> None:
        """Add an operation; ``value`` of a write is filled in."""
        number = len(self.operations)
        if kind in (OperationKind.SET, OperationKind.SET_IF_ABSENT) and "size" in arguments:
            arguments["value"] = b"%d:" % number + b"." * arguments.pop("size")
        elif kind is OperationKind.SET:
            arguments.setdefault("value", b"%d:" % number)
        self.operations.append(Operation(number, at_s, client, kind, key, {"level": level, "full": True, **arguments}))

    def set(self, at_s: float, **given: Any) -> None:
        """Add a set."""
        self.at(at_s, OperationKind.SET, **given)

    def get(self, at_s: float, **given: Any) -> None:
        """Add a read."""
        self.at(at_s, OperationKind.GET, **given)

    def call(self, at_s: float, name: str, *given: Any, **about: Any) -> None:
        """Add a call on a collection."""
        self.at(at_s, OperationKind.CALL, call=name, given=list(given), **about)

    def fault(self, at_s: float, kind: str, **arguments: Any) -> None:
        """Add a fault."""
        self.faults.append(Fault(at_s, kind, arguments))

    def part(self, begin_s: float, end_s: float, side: list[str]) -> None:
        """Partition these nodes from the others for a while. Clients reach all nodes."""
        self.fault(begin_s, "split", side=side, duration_s=end_s - begin_s)

    def disconnect(self, at_s: float, node: str) -> None:
        """Break a node's connections to its peers. During a partition they then stop forwarding to it at once."""
        for other in node_names(self.options):
            if other != node:
                self.fault(at_s, "reset", first=node, second=other)

    def cut(self, begin_s: float, end_s: float, sources: list[str], targets: list[str]) -> None:
        """Drop traffic in one direction between two groups of nodes for a while."""
        self.fault(begin_s, "cut", sources=sources, targets=targets, duration_s=end_s - begin_s)

    def between(self, begin_s: float, end_s: float, some: list[str], others: list[str]) -> None:
        """Drop traffic in both directions between two groups of nodes for a while."""
        self.cut(begin_s, end_s, some, others)
        self.cut(begin_s, end_s, others, some)

    def hide(self, begin_s: float, end_s: float, client: int, nodes: list[str]) -> None:
        """Make these nodes unreachable for one client for a while."""
        name, duration_s = f"client{client}", end_s - begin_s
        self.fault(begin_s, "cut", sources=[name], targets=nodes, duration_s=duration_s)
        self.fault(begin_s, "cut", sources=nodes, targets=[name], duration_s=duration_s)

    def scenario(self, length_s: float = 0.0) -> Scenario:
        """Return the scenario, which lasts at least until its last event."""
        moments = [operation.at_s for operation in self.operations] + [fault.at_s for fault in self.faults]
        last_s = max([0.0, *moments])
        options = attrs.evolve(self.options, duration_s=max(length_s, last_s + 1.0))
        operations = tuple(sorted(self.operations, key=lambda operation: operation.at_s))
        return Scenario(options, operations, tuple(sorted(self.faults, key=lambda fault: fault.at_s)))
