from dynacache.types import Instant
from tests.fake_cluster import FakeCluster


def test_work_for_the_end_of_a_turn_runs_once_and_may_ask_for_more() -> None:
    cluster, done = FakeCluster(1), []
    node = cluster.nodes["n1"]

    def first() -> None:
        done.append("first")
        node.turn.at_end(lambda: done.append("second"))

    node.turn.at_end(first)
    node.turn.at_end(first)
    for _ in range(2):
        node.handle(cluster.instant("n1"), [])
        assert done == ["first", "second"]


def test_an_alarm_wakes_the_node_once_at_its_earliest_time() -> None:
    cluster, done = FakeCluster(1), []
    node = cluster.nodes["n1"]
    now = cluster.instant("n1")

    def work() -> None:
        done.append(node.turn.now_s)

    for after_s in (0.003, 0.002, 0.004):
        node.turn.call_at(now.monotonic_s + after_s, work)
    node.handle(now, [])
    for _ in range(3):
        node.handle(Instant(node.next_deadline(), now.wall_ms), [])
    assert done == [now.monotonic_s + 0.002]
