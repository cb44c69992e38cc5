"""A simple reference implementation of ``Members``, on replicas that merge.

`Replica.call` runs an operation by name and leaves its delta in `last_delta`. `merge` takes a delta or another
replica's whole `state`. `Trio` is three replicas on a network that loses, repeats and reorders updates.
"""

import random
from collections.abc import Iterable, Sequence
from typing import Any

import attrs
from sortedcontainers import SortedList

from dynacache.common.datatypes.operations import OPERATIONS, Operation
from dynacache.common.versioning.actors import Actor, Dot
from dynacache.core.datatypes.elements import Elements
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.members import Call, Index, MemberCell, MemberChange, Order
from dynacache.core.versioning.collections.cells import make_cell
from dynacache.core.versioning.collections.pages import IN_ORDER, pages_of

BY_NAME: dict[str, Operation] = {operation.name: operation for operation in OPERATIONS.values()}
START_MS = 1_765_000_000_000

Cells = dict[bytes, dict[Dot, MemberCell]]


@attrs.frozen
class Delta:
    """The cells and known dots of a whole replica or of one delta."""

    cells: Cells
    dots: frozenset[Dot]

    def replaced(self) -> frozenset[Dot]:
        """The dots of the cells that it removes."""
        return self.dots - {dot for cells in self.cells.values() for dot in cells}


@attrs.define(eq=False)
class Replica:
    """One replica of a collection. Implements ``Members``."""

    incarnation: int
    start_ms: int = START_MS
    held: Cells = attrs.Factory(dict)
    dots: set[Dot] = attrs.Factory(set)
    time: int = 0
    last_delta: Delta = Delta({}, frozenset())
    _minted: int = 0
    _member_of: dict[Dot, bytes] = attrs.Factory(dict)
    _indexes: dict[Order, tuple[Any, dict[bytes, Any]]] = attrs.Factory(dict)
    _random: random.Random = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._random = random.Random(self.incarnation)
        self.time = max(self.time, self.start_ms << 16)

    # What a node does.

    def call(self, name: str, *arguments: Any) -> Any:
        """Run an operation and return its result."""
        operation = BY_NAME[name]
        self.time += 1
        actor: Actor = (self.incarnation, 1)
        call = Call(self.time, self.time >> 16, self.incarnation, actor if self._minted else None, self._random)
        checked = operation.check(arguments)
        assert operation.check(checked) == checked, "what was checked passes again"
        outcome = IMPLEMENTATIONS[operation.number](self, checked, call)
        assert operation.writes or not outcome.changes, "a reading operation changes nothing"
        others = [] if outcome.only is None else self.held.keys() - outcome.only
        self._apply([*outcome.changes, *(MemberChange(member, None, None) for member in sorted(others))], actor)
        result = outcome.result
        while outcome.rest is not None:
            outcome = outcome.rest(self, checked, call)
            self._apply(outcome.changes, actor)
            result += outcome.result
        return result

    def _apply(self, changes: Sequence[MemberChange], actor: Actor) -> None:
        assert len({(each.member, each.replaces) for each in changes}) == len(changes), "each cell is written once"
        cells: Cells = {}
        dots: set[Dot] = set()
        for change in changes:
            held = self.held.get(change.member, {})
            replaced = list(held) if change.replaces is None else change.replaces
            assert set(replaced) <= set(held), "only cells that are there are replaced"
            assert len(set(replaced)) == len(replaced)
            assert change.payload is not None or replaced, "a member is removed that is not there"
            assert change.payload is None or change.replaces is not None, "a new cell names what it replaces"
            dots.update(replaced)
            if change.payload is not None:
                self._minted += 1
                dot = (actor, self._minted)
                dots.add(dot)
                cells.setdefault(change.member, {})[dot] = MemberCell(self.time, dot, change.payload)
        self.last_delta = Delta(cells, frozenset(dots))
        self.merge(self.last_delta)

    def merge(self, delta: Delta) -> None:
        """Merge another replica's delta or state."""
        touched = [self._member_of[dot] for dot in delta.dots if dot in self._member_of]
        for member in dict.fromkeys([*touched, *delta.cells]):
            ours, theirs = self.held.get(member, {}), delta.cells.get(member, {})
            kept = {
                dot: cell
                for dot, cell in [*ours.items(), *theirs.items()]
                if (dot in ours or dot not in self.dots) and (dot in theirs or dot not in delta.dots)
            }
            if kept != ours:
                self._put(member, kept)
        self.dots |= delta.dots
        times = [cell.time for cells in delta.cells.values() for cell in cells.values()]
        self.time = max([self.time, *times])

    def state(self) -> Delta:
        """Return everything, as a full synchronisation sends it."""
        return Delta({member: dict(cells) for member, cells in self.held.items()}, frozenset(self.dots))

    def _put(self, member: bytes, cells: dict[Dot, MemberCell]) -> None:
        for dot in self.held.get(member, {}):
            del self._member_of[dot]
        self._member_of.update(dict.fromkeys(cells, member))
        if cells:
            self.held[member] = cells
        else:
            del self.held[member]
        for order, (places, by_member) in self._indexes.items():
            if member in by_member:
                places.remove(by_member.pop(member))
            place = order.key(member, self.cells(member)) if cells else None
            if place is not None:
                places.add(place)
                by_member[member] = place

    # The ``Members`` interface.

    def __len__(self) -> int:
        return len(self.held)

    def cells(self, member: bytes) -> Sequence[MemberCell]:
        return sorted(self.held.get(member, {}).values(), reverse=True)

    def dots_of(self, member: bytes) -> tuple[Dot, ...]:
        return tuple(cell.dot for cell in self.cells(member))

    def present(self, members: Iterable[bytes]) -> list[bytes]:
        return [member for member in members if member in self.held]

    def items(self) -> Iterable[tuple[bytes, Sequence[MemberCell]]]:
        return [(member, self.cells(member)) for member in self.held]

    def names(self) -> list[bytes]:
        return list(self.held)

    def sample(self, generator: random.Random) -> bytes:
        return generator.choice(list(self.held))

    def part(self, start: Any, enough: int) -> tuple[dict[bytes, bytes | list[bytes]], Any]:
        names = sorted(name for name in self.held if start is None or name >= start)
        return self._packed(names[:enough]), names[enough] if enough < len(names) else None

    def scan(self, cursor: int, count: int) -> tuple[dict[bytes, bytes | list[bytes]], int]:
        return self._packed(self.held), 0

    def part_count(self) -> int:
        return 1_000_000

    def kept(self, index: Index[Any]) -> Any:
        return index.build(self._packed(self.held))

    def _packed(self, names: Iterable[bytes]) -> dict[bytes, bytes | list[bytes]]:
        cells = {
            name: [make_cell(dot, cell.time, cell.payload) for dot, cell in sorted(self.held[name].items())]
            for name in names
        }
        return {name: packed[0] if len(packed) == 1 else packed for name, packed in cells.items()}

    def ordered(self, order: Order) -> Any:
        if order not in self._indexes:
            by_member = {member: order.key(member, cells) for member, cells in self.items()}
            by_member = {member: place for member, place in by_member.items() if place is not None}
            self._indexes[order] = SortedList(by_member.values()), by_member
        return self._indexes[order][0]

    def elements(self) -> Elements:
        return Elements(pages_of({IN_ORDER + name: cells for name, cells in self._packed(self.held).items()}))


@attrs.frozen
class Update:
    """A call that changed something."""

    replica: int
    name: str
    arguments: tuple[Any, ...]
    result: Any
    delta: Delta


@attrs.define
class Trio:
    """Three replicas, and the ledger of all updates, each of which may reach any replica at any time."""

    # Clocks that differ by half a second, and by nothing.
    replicas: tuple[Replica, ...] = attrs.Factory(lambda: (Replica(1), Replica(2, START_MS + 500), Replica(3)))
    ledger: list[Update] = attrs.Factory(list)

    def call(self, replica: int, name: str, *arguments: Any) -> Any:
        """Call one replica and record its delta, without delivering it."""
        at = self.replicas[replica]
        result = at.call(name, *arguments)
        if at.last_delta.dots:
            self.ledger.append(Update(replica, name, arguments, result, at.last_delta))
        return result

    def deliver(self, replica: int, which: int) -> None:
        """Deliver one of the updates so far, possibly again."""
        if self.ledger:
            self.replicas[replica].merge(self.ledger[which % len(self.ledger)].delta)

    def synchronise(self, first: int, second: int) -> None:
        """Let two replicas exchange all that they have."""
        states = self.replicas[first].state(), self.replicas[second].state()
        self.replicas[first].merge(states[1])
        self.replicas[second].merge(states[0])

    def settle(self) -> Replica:
        """Synchronise all replicas and return one."""
        for first, second in ((0, 1), (1, 2), (0, 1)):
            self.synchronise(first, second)
        assert all(replica.held == self.replicas[0].held for replica in self.replicas)
        return self.replicas[0]

    def surviving(self) -> list[Update]:
        """The updates with a cell that no other update replaced."""
        replaced = frozenset[Dot]().union(*(update.delta.replaced() for update in self.ledger))
        return [
            update
            for update in self.ledger
            if any(dot not in replaced for cells in update.delta.cells.values() for dot in cells)
        ]
