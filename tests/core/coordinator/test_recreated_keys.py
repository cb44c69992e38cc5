"""A counter or collection that is created again does not merge with a deleted one that a replica still holds."""

import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.versioning.layout import decode
from dynacache.common.wire.messages import CALL, DELETE, GET, INCREMENT
from dynacache.types import Level
from tests.fake_cluster import FakeCluster

KEY = b"key"
NUMBERS = {operation.name: number for number, operation in OPERATIONS.items()}
KINDS = {
    "counter": (lambda n: [INCREMENT, KEY, n], [GET, KEY, Level.ALL], b"\x01"),
    "set": (
        lambda n: [CALL, KEY, NUMBERS["set.add"], [[b"\x01%d" % n]]],
        [CALL, KEY, NUMBERS["set.members"], [], Level.ALL],
        [b"\x011"],
    ),
}


def forget_a_delete(cluster, names):
    assert cluster.ask(names[0], [DELETE, KEY]).applied is True
    for name in names:
        node = cluster.nodes[name]
        node.engine.absence.evict_tombstone(cluster.partition(KEY), KEY)
        for target, key, _ in list(node.hints.items()):
            node.hints.remove(target, key)
    cluster.run(8.0)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("is_back", [False, True])
def test_a_delete_that_one_owner_missed_and_the_others_evicted_stays_in_effect(kind, is_back):
    cluster, (write, read, expected) = FakeCluster(3, repair=False), KINDS[kind]
    first, second, last = cluster.owners(KEY)
    cluster.ask(first, write(100))
    for name in (first, second):
        cluster.cut_link(name, last)
    forget_a_delete(cluster, [first, second])
    if is_back:
        cluster.heal()
        cluster.run(1.0)
    assert cluster.ask(first, write(1))[2] == 1
    cluster.heal()
    cluster.run(2.0)
    assert [cluster.ask(name, list(read))[-1] for name in cluster.nodes] == [expected] * 3


@pytest.mark.parametrize(("is_paused", "versions"), [(False, 1), (True, 2)])
def test_the_tombstone_is_left_out_if_every_owner_answers_in_time(is_paused, versions):
    cluster = FakeCluster(3)
    owners = cluster.owners(KEY)
    cluster.ask(owners[0], [INCREMENT, KEY, 100])
    forget_a_delete(cluster, owners)
    if is_paused:
        cluster.paused.add(owners[2])
    assert cluster.ask(owners[0], [INCREMENT, KEY, 1]).value == 1
    assert len(decode(cluster.record(owners[0], KEY)).dots) == versions
