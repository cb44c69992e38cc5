"""`RingChange` on a fake port. The test controls the table, liveness and confirmations."""

from collections.abc import Sequence
from random import Random
from typing import Any

import attrs
from pyroaring import BitMap

from dynacache.common.placement.placement import Placement
from dynacache.common.placement.table import MemberEntry, MemberState, MemberTable
from dynacache.common.wire.messages import FENCED
from dynacache.common.wire.peers import Fence, unnumbered
from dynacache.config.cluster import ClusterConfig
from dynacache.core.cluster.rebalance.change import RingChange
from dynacache.core.events import ConnectionId, Message
from dynacache.core.repair.ports import Waiter
from dynacache.core.repair.replica_state import pack_state
from dynacache.types import NodeId
from tests.common.placement.strategies import cluster, entry
from tests.messages import named


@attrs.define(eq=False)
class FakeRing:
    """A table, liveness, and a port that holds requests until the test answers them."""

    table: MemberTable
    node_id: NodeId = "node-0"
    random: Random = attrs.field(factory=lambda: Random(1))
    now_s: float = 0.0
    now_ms: int = 0
    hybrid: int = 7
    load: float = 0.0
    wants_to_join: bool = False
    down: dict[NodeId, str] = attrs.field(factory=dict)
    linked: set[NodeId] = attrs.field(factory=set)
    """Those of ``down`` that can be asked all the same."""
    asked: list[tuple[NodeId, Waiter]] = attrs.field(factory=list)
    replies: list[Message] = attrs.field(factory=list)
    notes: list[str] = attrs.field(factory=list)

    @property
    def placement(self) -> Placement:
        """The owners under the table."""
        return Placement.from_table(self.table)

    @property
    def digest(self) -> int:
        """What a FENCE carries."""
        return self.table.digest

    def is_up(self, node_id: NodeId) -> bool:
        return node_id not in self.down or node_id in self.linked

    def ask(self, node_id: NodeId, request: Message, waiter: Waiter, timeout_ms: int) -> None:
        assert request == unnumbered(Fence, digest=self.digest)
        self.asked.append((node_id, waiter))

    def reply(self, connection: ConnectionId, message: Message) -> None:
        self.replies.append(named(message))

    def note(self, event: str, level: str = "info", **fields: object) -> None:
        self.notes.append(event)

    def write_entry(self, written: MemberEntry) -> None:
        self.table = self.table.with_entry(written)

    def liveness(self, node_id: NodeId) -> str:
        return self.down.get(node_id, "alive")


@attrs.define(eq=False)
class RingWorld:
    """A ring core and its fake surroundings."""

    fake: FakeRing
    settings: ClusterConfig = attrs.field(factory=ClusterConfig)
    warming: BitMap = attrs.field(factory=BitMap)
    stale: BitMap = attrs.field(factory=BitMap)
    departing: BitMap = attrs.field(factory=BitMap)
    left: int = 0
    core: RingChange = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self.core = RingChange(self.fake, self.fake, self.settings, self, lambda: self.departing, self._ended)

    def state(self) -> MemberState:
        """Our own ring state."""
        return self.fake.table.entries[self.fake.node_id].state

    def state_of(self, node_id: NodeId) -> MemberState:
        """Another member's ring state."""
        return self.fake.table.entries[node_id].state

    def tick(self, seconds: float = 0.0) -> None:
        """Let time pass and the core act."""
        self.fake.now_s += seconds
        self.core.tick()

    def live(self, seconds: float) -> None:
        """Let time pass with a tick about every second, as in a node that is not paused."""
        while seconds > 1.0:
            self.tick(1.0)
            seconds -= 1.0
        self.tick(seconds)

    def confirm(self, names: Sequence[NodeId] = (), warming: Sequence[int] = ()) -> None:
        """Answer the requests to these members (default: all), fail the others, and tick."""
        asked, self.fake.asked = self.fake.asked, []
        for node_id, waiter in asked:
            if not names or node_id in names:
                answer: list[Any] = [FENCED, 1, 7, pack_state(BitMap(warming), BitMap())]
                waiter.answered(answer)
            else:
                waiter.failed()
        self.core.tick()

    def put(self, node_id: NodeId, state: MemberState) -> None:
        """Let another member write its state."""
        known = self.fake.table.entries.get(node_id, entry(node_id, MemberState.OUTSIDE))
        self.fake.write_entry(attrs.evolve(known, state=state, version=known.version + 1))

    def _ended(self) -> None:
        self.left += 1


def world(size: int = 4, state: MemberState | None = None, settings: ClusterConfig | None = None) -> RingWorld:
    """`node-0` in the given state among `size` members."""
    table = cluster(size)
    if state is not None:
        table = table.with_entry(attrs.evolve(table.entries["node-0"], state=state, version=2))
    return RingWorld(FakeRing(table), settings or ClusterConfig())
