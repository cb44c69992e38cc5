"""Background cores are served, ticked and notified of new owners, but not for peers with another table or clock."""

from collections.abc import Mapping

import attrs

from dynacache.common.placement.placement import Placement
from dynacache.common.wire.messages import PULL
from dynacache.core.events import ConnectionId, Message
from dynacache.core.repair.ports import Handler
from tests.fake_cluster import FakeCluster


@attrs.define
class FakeCore:
    """A core that records its calls."""

    due_s: float = float("inf")
    served: list[tuple[ConnectionId, str, Message]] = attrs.field(factory=list)
    ticks: int = 0
    changes: int = 0

    @property
    def handlers(self) -> Mapping[int, Handler]:
        return {PULL: self._serve}

    def _serve(self, connection: ConnectionId, node_id: str, message: Message) -> None:
        self.served.append((connection, node_id, message))

    def tick(self) -> None:
        self.ticks += 1

    def next_due_s(self) -> float:
        return self.due_s

    def table_changed(self, before: Placement, after: Placement) -> None:
        self.changes += 1

    def statistics(self) -> Mapping[str, object]:
        return {"ticks": self.ticks}


def _cluster() -> tuple[FakeCluster, FakeCore]:
    cluster = FakeCluster(3)
    core = FakeCore()
    upkeep = cluster.nodes["n1"].background
    upkeep.cores["fake"] = core
    upkeep._handlers.update(core.handlers)
    return cluster, core


def test_a_core_is_ticked_and_asks_for_its_next_turn() -> None:
    cluster, core = _cluster()
    core.due_s = cluster.now_s + 0.1
    cluster.run(1.0)
    assert core.ticks >= 1
    assert cluster.nodes["n1"].background.next_due_s() <= core.due_s
    assert cluster.nodes["n1"].statistics()["fake_ticks"] == core.ticks


def test_only_senders_with_our_table_and_clock_are_served() -> None:
    cluster, core = _cluster()
    node = cluster.nodes["n1"]
    clock, digest = node.repair_port.hybrid, node.repair_port.digest
    node.background.serve(7, "n2", (PULL, 1, clock, digest, 0, None, 100))
    assert len(core.served) == 1
    node.background.serve(7, "n2", (PULL, 2, clock, digest + 1, 0, None, 100))
    assert node.counters.stale_tables == 1
    node.background.serve(7, "n2", (PULL, 3, clock + (60_000 << 16), digest, 0, None, 100))
    assert node.counters.skewed_messages == 1
    assert len(core.served) == 1


def test_cores_are_notified_of_new_owners() -> None:
    cluster, core = _cluster()
    placement = cluster.nodes["n1"].members.placement
    cluster.nodes["n1"].members.owners_changed(placement, placement)
    assert core.changes == 1
