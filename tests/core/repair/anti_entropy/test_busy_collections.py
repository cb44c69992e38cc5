"""Later deltas do not carry a missed one, so a collection is repaired although clients keep writing to it."""

import pytest

from dynacache.types import Level
from tests.core.coordinator.transaction.programs import call
from tests.fake_cluster import FakeCluster

QUEUE = b"queue"


@pytest.mark.parametrize("length", [5, 3_000])
def test_the_next_coordinator_does_not_repeat_pops_whose_hint_was_lost(length):
    cluster = FakeCluster()
    first, second, third = cluster.owners(QUEUE)
    jobs = [b"job %d" % number for number in range(length)]
    cluster.ask(first, [*call(QUEUE, "list.push_right", jobs), Level.ALL])

    cluster.cut_link(first, second)
    cluster.cut_link(third, second)
    assert [cluster.ask(first, call(QUEUE, "list.pop_left")).result for _ in range(3)] == [[job] for job in jobs[:3]]
    cluster.nodes[first].local.hints.remove(second, QUEUE)
    cluster.heal()
    cluster.run(0.5)  # until the first owner no longer reads a quorum, which would repair the second

    for _ in range(30):
        cluster.ask(first, call(QUEUE, "list.push_right", [b"later"]), wait_s=0.5)
    assert not cluster.nodes[second].cluster.is_lagging

    cluster.stop(first, within_s=5)
    cluster.run(0.3)
    assert cluster.ask(second, call(QUEUE, "list.pop_left")).result == [jobs[3]]
