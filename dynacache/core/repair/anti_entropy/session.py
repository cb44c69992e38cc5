"""The initiator's search for differing leaves.

A session first compares one digest over all shared partitions, and stops if it is equal. Otherwise it compares the
leaves that either side has marked as dirty. If those are many or explain nothing, it walks down from the top. Under
load, tens of thousands of leaves are dirty but nearly all are equal again, whereas a walk costs a few dozen bytes per
leaf that really differs.

The initiator sends the digests that it expects: its own, adjusted for settled leaves. Both sides clear dirty marks only
for digests that agree.

Requests wait while either side works on a message. A routine session therefore begins with *short* messages. They take
more round trips, so it goes on with full ones after a time, or as soon as a replica waits for repair.
"""

import math
import sys
from collections.abc import Iterable
from itertools import islice

import attrs
from pyroaring import BitMap

from dynacache.common.wire.peers import Compare, CompareReply
from dynacache.common.wire.rows import ABSENT, unpack
from dynacache.core.repair.anti_entropy.context import AntiEntropyContext
from dynacache.core.repair.anti_entropy.peer import PeerView
from dynacache.core.repair.anti_entropy.scheduler import Ask, Delay, GaveUp, Steps
from dynacache.core.repair.anti_entropy.tree_nodes import PREFIX_BITS, TOP, WALK_LEVELS, pack_numbers, unpack_numbers
from dynacache.core.repair.replica_state import pack_partitions

NODES_LIMIT = 512
"""The maximum number of digests in one message."""

SHORT_NODES_COUNT = 128
"""The digests in a short message, which takes each side under a millisecond."""

SHORT_S = 0.1
"""How long a round uses short messages. They can delay it by no more than this, however distant the peer is."""

DIRECT_LIMIT = 1024
"""With more dirty leaves on either side, a walk is cheaper than comparing them directly."""

SUSPECT_LIMIT = 4096
"""The number of leaves that one round of a session repairs."""

WAS_COMPARED, OTHER_SET, NOT_NOW = range(3)
"""Outcomes of COMPARE: compared; the sides exclude different partitions; the responder is behind on expiry."""

_OPEN_TRIES = 3
_NOT_NOW_TRIES = 100
_NOT_NOW_PAUSE_S = 0.1
_UNEXPLAINED_LIMIT = 2


@attrs.frozen
class Compared:
    """A decoded COMPARED reply.

    ``unequal`` has (node, our digest, theirs). ``deeper`` has the peer's level for each tree in which we asked too
    deep. For the top node, ``dirty`` has the peer's dirty leaves, or None if there are many.
    """

    outcome: int
    unequal: list[tuple[int, int, int]]
    deeper: dict[int, int]
    dirty: list[int] | None


@attrs.define(eq=False)
class SessionResult:
    """The outcome of a session, for scheduling the next."""

    is_equal: bool = False
    is_explained: bool = True
    was_walk: bool = False
    more: bool = False
    """Whether there was more to repair than one session handles."""

    refused: int = 0
    gained: int = 0
    """Records refused, and records and ghosts accepted, on either side."""


@attrs.define(eq=False)
class Session:
    """One anti-entropy session with one peer."""

    context: AntiEntropyContext
    view: PeerView
    started_ms: int
    comparable: BitMap = attrs.field(factory=BitMap)
    levels: dict[int, int] = attrs.field(factory=dict)
    """The levels of the peer's trees that are shallower than ours."""

    sizes: dict[int, int] = attrs.field(factory=dict)
    """How many entries the peer has in its large partitions."""

    leaves: frozenset[int] = frozenset()
    """The leaves that are being repaired."""

    patrolled: BitMap = attrs.field(factory=BitMap)
    """A search stops at the roots of these partitions."""

    left_out: BitMap = attrs.field(factory=BitMap)
    """The patrolled partitions whose roots differed."""

    one_way: bool = False
    """This is a handover: we send what the peer lacks and take nothing."""

    outdated: BitMap = attrs.field(factory=BitMap)
    """Our stale partitions being caught up. Their differing entries older than ``keep_from_ms`` are discarded."""

    keep_from_ms: int = 0
    short_until_s: float = -math.inf
    result: SessionResult = attrs.field(factory=SessionResult)

    @property
    def is_short(self) -> bool:
        """Whether the next message should be short."""
        now_s = self.context.port.now_s
        return now_s < self.short_until_s and not self.context.pace.is_hurried(now_s)

    def require_complete(self) -> None:
        """Give up if a replica has become stale since the session opened. Its entries may be deleted elsewhere."""
        if not self.context.engine.stale.isdisjoint(self.comparable):
            raise GaveUp

    def record_compared(self, partitions: BitMap, unfinished: BitMap) -> None:
        """Record that every difference in some partitions was visited. ``unfinished`` ones need another visit."""
        context = self.context
        view = self.view
        resolved = partitions - unfinished
        context.sync.synced_all(resolved, self.started_ms)
        view.requested -= resolved
        view.note_compared(partitions, self.started_ms)
        if self.result.is_explained and not self.result.refused:
            before_ms = self.started_ms - context.settings.young_ms
            view.replicated_ms.update(dict.fromkeys(partitions - context.excluded(view), before_ms))

    # Comparing

    def open(self) -> Steps[Compared]:
        """Agree on the comparable partitions, and compare the top digest."""
        for _ in range(_OPEN_TRIES):
            self.comparable = self.view.shared - self.context.excluded(self.view)
            compared = yield from self._compare([TOP])
            if compared.outcome == WAS_COMPARED:
                return compared
        raise GaveUp

    def narrow(self, frontier: Iterable[int]) -> Steps[list[int]]:
        """Return the leaves below ``frontier`` whose digests differ."""
        return sorted((yield from self.differing(frontier)))

    def differing(self, frontier: Iterable[int]) -> Steps[dict[int, int]]:
        """Return, for each leaf below ``frontier`` that differs, the XOR of both sides' digests."""
        found, _ = yield from self.search(frontier, sys.maxsize)
        return found

    def search(self, frontier: Iterable[int], limit: int) -> Steps[tuple[dict[int, int], list[int]]]:
        """Like ``differing``, but stop at about ``limit`` leaves and also return the unvisited nodes."""
        context = self.context
        view = self.view
        stack = sorted(frontier, reverse=True)
        found: dict[int, int] = {}
        while stack and len(found) < limit:
            count = SHORT_NODES_COUNT if self.is_short else NODES_LIMIT
            batch = sorted(self._folded(stack[-count:]))
            del stack[-count:]
            compared = yield from self._compare(batch)
            if compared.outcome != WAS_COMPARED:
                raise GaveUp
            self.levels.update(compared.deeper)
            again = self._folded(node for node in batch if self._is_deeper(node, compared.deeper))
            for node, mine, theirs in compared.unequal:
                if self._is_patrolled(node):
                    self.left_out.add(context.forest.partition(node))
                elif below := self._below(node):
                    again.update(below)
                elif mine == theirs:
                    view.settle(node, 0)
                    view.clear([node], self.comparable, asked=True)
                else:
                    found[node] = mine ^ theirs
                    view.dirty.add_range(*context.forest.ids(node))
            stack.extend(sorted(again, reverse=True))
        return found, stack

    def _is_patrolled(self, node: int) -> bool:
        forest = self.context.forest
        return forest.level(node) == 0 and forest.partition(node) in self.patrolled

    def frontier(self, theirs: list[int] | None) -> list[int]:
        """Return where to look after the top digests differed: the dirty leaves, or the first step of a walk."""
        context = self.context
        view = self.view
        now_s = context.port.now_s
        walk = view.walk or view.unexplained >= _UNEXPLAINED_LIMIT or now_s >= view.walk_due_s
        if not (walk or self.patrolled) and theirs is not None:
            leaves = context.forest.leaves(view.dirty, self.comparable, context.engine.trees.level)
            mine = list(islice(leaves, DIRECT_LIMIT + 1))
            if len(mine) <= DIRECT_LIMIT:
                roots = [context.forest.node(partition, 0, 0) for partition in view.requested & self.comparable]
                return sorted({*mine, *theirs, *roots})
        self.result.was_walk = True
        context.counters.walks += 1
        return self._below(TOP)

    def _compare(self, nodes: list[int]) -> Steps[Compared]:
        """Compare tree nodes with the peer, and clear the dirty marks under equal ones."""
        context = self.context
        view = self.view
        engine = context.engine
        comparable = self.comparable
        for _ in range(_NOT_NOW_TRIES):
            if engine.cleanup.sweep(context.port.now_ms):
                if self._folded(nodes) != set(nodes):
                    raise GaveUp  # a tree has shrunk meanwhile
                context.absorb()
                view.fresh.clear()
                mine = context.digests(nodes, comparable)
                expected = [view.expected(node, digest) for node, digest in zip(nodes, mine, strict=True)]
                message = yield Ask.of(
                    Compare,
                    state=context.state_for(view),
                    excluded=pack_partitions(context.excluded(view)),
                    nodes=pack_numbers("I", nodes),
                    expected=pack_numbers("Q", expected),
                )
                answer = unpack(CompareReply, message)
                context.take_state(view, answer.state)
                if answer.outcome == OTHER_SET:
                    return Compared(OTHER_SET, [], {}, None)
                if answer.outcome == WAS_COMPARED:
                    context.absorb()
                    return self._read(nodes, mine, answer)
            yield Delay(_NOT_NOW_PAUSE_S)
        raise GaveUp

    def _read(self, nodes: list[int], mine: Iterable[int], answer: CompareReply) -> Compared:
        """Decode a reply, and clear the dirty marks under equal nodes."""
        context = self.context
        view = self.view
        positions = unpack_numbers("H", answer.positions, NODES_LIMIT)
        theirs = unpack_numbers("Q", answer.digests, NODES_LIMIT)
        deeper = self._read_pairs("levels", answer.levels, PREFIX_BITS)
        if answer.sizes is not ABSENT:
            self.sizes |= self._read_pairs("sizes", answer.sizes, sys.maxsize)
        digests = list(mine)
        unequal = [
            (nodes[position], digests[position], digest) for position, digest in zip(positions, theirs, strict=True)
        ]
        differing = {node for node, _, _ in unequal}
        equal = [node for node in nodes if node not in differing and not self._is_deeper(node, deeper)]
        view.clear(equal, self.comparable, asked=True)
        dirty = None if answer.changed is None else list(unpack_numbers("I", answer.changed, DIRECT_LIMIT))
        forest = context.forest
        if dirty and not all(forest.is_node(n) and forest.level(n) >= 0 for n in dirty):
            raise ValueError("changed leaves: got a number that is no leaf")
        if dirty is not None:
            dirty = [node for node in dirty if forest.partition(node) in self.comparable]
        return Compared(WAS_COMPARED, unequal, deeper, dirty)

    def _read_pairs(self, name: str, pairs: object, end: int) -> dict[int, int]:
        """Decode numbers below ``end`` by partition."""
        if not isinstance(pairs, list) or len(pairs) > NODES_LIMIT:
            raise ValueError(f"{name}: got {pairs!r:.80}, expected at most {NODES_LIMIT} pairs")
        for partition, number in pairs:
            if type(partition) is not int or not self.context.port.placement.has(partition):
                raise ValueError(f"{name}: got {partition!r:.40}, expected a partition")
            if type(number) is not int or not 0 <= number < end:
                raise ValueError(f"{name}: got {number!r:.40}, expected 0 to {end - 1}")
        return dict(pairs)

    # Tree levels

    def leaf_above(self, node: int) -> int:
        """Return the leaf under repair that a node lies in: large leaves are listed in pieces, and trees grow."""
        if node in self.leaves:
            return node
        return next((node >> up for up in range(PREFIX_BITS + 1) if node >> up in self.leaves), node)

    def _limit(self, partition: int) -> int:
        """Return the level at which both trees of a partition can be compared.

        If leaves were settled one level up, the peer's tree was shallower then. Asking deeper would reopen them in
        every session.
        """
        level = min(self.context.engine.trees.level(partition), self.levels.get(partition, PREFIX_BITS))
        return level - 1 if self.view.settled.level(partition) == level - 1 else level

    def _folded(self, nodes: Iterable[int]) -> set[int]:
        """Return some nodes, with an ancestor in place of each that is too deep to compare."""
        forest = self.context.forest
        limits: dict[int, int] = {}
        folded = set()
        for node in nodes:
            level = forest.level(node)
            if level <= 0:
                folded.add(node)
                continue
            root = node >> level
            if root not in limits:
                limits[root] = self._limit(forest.partition(root))
            folded.add(node if level <= limits[root] else forest.fold(node, limits[root]))
        return folded

    def _is_deeper(self, node: int, deeper: dict[int, int]) -> bool:
        if not deeper:
            return False
        forest = self.context.forest
        level = forest.level(node)
        return level > 0 and level > deeper.get(forest.partition(node), PREFIX_BITS)

    def _below(self, node: int) -> list[int]:
        """Return the next nodes of a walk below a differing one. A leaf has none."""
        forest = self.context.forest
        level = forest.level(node)
        if level < 0:
            step = min(WALK_LEVELS, -level)
            below = range(node << step, node + 1 << step)
            comparable = self.comparable
            return [n for n in below if comparable.range_cardinality(*forest.partitions(n))]
        step = min(WALK_LEVELS, self._limit(forest.partition(node)) - level)
        return list(range(node << step, node + 1 << step)) if step > 0 else []
