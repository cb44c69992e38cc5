"""A repair request between real nodes gets one answer or one failure, never before ``ask`` returns."""

from collections.abc import Mapping

import attrs

from dynacache.common.placement.placement import Placement
from dynacache.common.wire.messages import FENCE, FENCED
from dynacache.common.wire.peers import Fence, unnumbered
from dynacache.core.events import ConnectionId, Message
from dynacache.core.node.services.repair_port import BUSY_PENDING_COUNT
from dynacache.core.repair.ports import Handler, RepairPort
from tests.fake_cluster import FakeCluster
from tests.messages import named


@attrs.define
class RecordingWaiter:
    """A waiter that records its calls."""

    answers: list[Message] = attrs.field(factory=list)
    failures: int = 0

    def answered(self, message: Message) -> None:
        self.answers.append(message)

    def failed(self) -> None:
        self.failures += 1


def _answering(cluster: FakeCluster, name: str) -> list[int]:
    """Let a node answer FENCE with an empty state, and return the digests that it receives."""
    node = cluster.nodes[name]
    asked: list[int] = []

    def serve(connection: ConnectionId, node_id: str, message: Message) -> None:
        asked.append(named(message).digest)
        node.repair_port.reply(connection, (FENCED, message[1], node.repair_port.hybrid, [b"", b""]))

    node.background._handlers[FENCE] = serve
    return asked


@attrs.define
class RequestingCore:
    """A background core that sends a request to n2 in its next turn."""

    port: RepairPort
    waiter: RecordingWaiter
    digest: int
    timeout_ms: int
    handlers: Mapping[int, Handler] = attrs.field(factory=dict)
    asked: bool = False

    def tick(self) -> None:
        """Send the request once. No result may arrive within the turn."""
        if not self.asked:
            self.asked = True
            self.port.ask("n2", unnumbered(Fence, digest=self.digest), self.waiter, self.timeout_ms)
            assert not self.waiter.answers
            assert not self.waiter.failures

    def next_due_s(self) -> float:
        """The core is due at once until it has sent its request."""
        return float("inf") if self.asked else 0.0

    def table_changed(self, before: Placement, after: Placement) -> None:
        """Ignore the change."""

    def statistics(self) -> Mapping[str, object]:
        return {}


def _ask(cluster: FakeCluster, waiter: RecordingWaiter, *, digest: int | None = None, timeout_ms: int = 1_000) -> None:
    node = cluster.nodes["n1"]
    asker = RequestingCore(node.repair_port, waiter, node.repair_port.digest if digest is None else digest, timeout_ms)
    node.background.cores["asker"] = asker
    cluster.run(1.0)
    assert asker.asked


def test_a_request_is_answered_once() -> None:
    cluster = FakeCluster(3)
    asked = _answering(cluster, "n2")
    waiter = RecordingWaiter()
    _ask(cluster, waiter)
    assert [answer[0] for answer in waiter.answers] == [FENCED]
    assert waiter.failures == 0
    assert asked == [cluster.nodes["n1"].repair_port.digest]


def test_a_request_with_a_stale_table_fails_and_the_sender_gets_the_new_table() -> None:
    cluster = FakeCluster(3)
    asked = _answering(cluster, "n2")
    waiter = RecordingWaiter()
    _ask(cluster, waiter, digest=12345)
    assert (waiter.answers, waiter.failures, asked) == ([], 1, [])
    assert cluster.nodes["n2"].counters.stale_tables == 1


def test_a_request_to_a_down_peer_fails_in_the_next_turn() -> None:
    cluster = FakeCluster(3)
    cluster.cut_link("n1", "n2")
    waiter = RecordingWaiter()
    _ask(cluster, waiter)
    cluster.run(1.0)
    assert (waiter.answers, waiter.failures) == ([], 1)
    assert not cluster.nodes["n1"].repair_port.is_up("n2")


def test_a_lost_link_or_a_timeout_fails_the_request_once() -> None:
    cluster = FakeCluster(3)
    cluster.nodes["n2"].background._handlers[FENCE] = lambda connection, node_id, message: None
    lost, late = RecordingWaiter(), RecordingWaiter()
    _ask(cluster, late, timeout_ms=500)
    cluster.run(2.0)
    assert late.failures == 1
    _ask(cluster, lost, timeout_ms=60_000)
    cluster.cut_link("n1", "n2")
    cluster.run(1.0)
    assert (lost.failures, lost.answers) == (1, [])


def test_load_follows_the_requests_in_flight() -> None:
    port = FakeCluster(3).nodes["n1"].repair_port
    assert port.load == 0.0
    for request_id in range(BUSY_PENDING_COUNT + 1):
        port.in_flight.pending[10**9 + request_id] = object()  # type: ignore[assignment]
    assert port.load == 1.0
