"""A client that cannot route, as over HTTP, reads its own writes through any node."""

import pytest

from dynacache.common.wire.messages import DONE, FLAG_METADATA, FLAG_NO_PAYLOAD, GET, VALUE
from dynacache.common.wire.metadata import META_NODE_TIME_MS
from dynacache.core.events import HTTP_ROUTING
from dynacache.core.redis.pins import Pins
from dynacache.types import Level
from tests.fake_cluster import CLIENT, FakeCluster
from tests.messages import set_message


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM])
@pytest.mark.parametrize("flags", [0, FLAG_METADATA, FLAG_METADATA | FLAG_NO_PAYLOAD])
def test_a_replica_that_missed_a_write_does_not_answer(level, flags):
    cluster = FakeCluster(3, repair=False)
    cluster.run(3.0)
    for node in cluster.nodes.values():
        node.router.connected(CLIENT, HTTP_ROUTING)
    first, second, third = cluster.owners(b"key")
    assert cluster.ask(first, set_message(b"key", b"old", level=Level.ALL))[0] == DONE
    old, node = cluster.record(third, b"key"), cluster.nodes[third]
    assert cluster.ask(second, set_message(b"key", b"newer", level=level))[0] == DONE
    partition = cluster.partition(b"key")
    node.engine.store.remove(partition, b"key")
    node.dispatcher.local.store.insert(partition, b"key", old)
    get = [GET, b"key", Level.ONE, 0, flags]

    def read(name):
        kind, _, *fields = cluster.ask(name, list(get))
        assert kind == VALUE
        if flags:
            del fields[-1][META_NODE_TIME_MS]  # the time of the read
        return fields

    routed = read(third)
    assert routed == read(first)
    node.router.disconnected(CLIENT)
    assert read(third) != routed


def pinning_node():
    cluster, pins = FakeCluster(3), Pins(100.0)
    cluster.run(3.0)
    name = cluster.owners(b"key")[-1]
    cluster.nodes[name].router.connected(CLIENT, pins.policy())
    return cluster, name, pins


def plain_set(key, value):
    return set_message(key, value, operation_id=value)


def test_only_the_pinned_key_of_a_run_of_sets_is_forwarded():
    cluster, name, pins = pinning_node()
    pins.add(b"key")
    replies = cluster.ask_many(name, [plain_set(key, key) for key in (b"a", b"b", b"key", b"c")])
    assert [reply[0] for reply in replies] == [DONE] * 4
    assert cluster.nodes[name].counters.forwarded == 1


def test_a_pinned_set_waits_for_an_earlier_one_that_its_first_owner_may_repeat():
    cluster, name, pins = pinning_node()
    node = cluster.nodes[name]
    for rid, value in ((901, b"first"), (902, b"second")):
        kind, *fields = plain_set(b"key", value)
        node.dispatcher.serve(CLIENT, [[kind, rid, *fields]])
        pins.add(b"key")
    assert node.counters.forwarded == 0
    cluster.run(1.0)
    assert node.counters.forwarded == 1
    assert cluster.ask(name, [GET, b"key", Level.ALL]).payload == b"second"
