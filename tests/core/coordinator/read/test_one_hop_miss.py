"""The first owner answers a miss at level one alone, unless it may have evicted or missed the key."""

import pytest

from dynacache.common.wire.messages import DONE, FLAG_RECEIPT, GET, MISS, READ, SET, VALUE
from dynacache.core.coordinator.read.probes import PROBE_ONE_IN, PROBES_LIMIT, PROBES_PER_HIT
from dynacache.types import Level, MissReason
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

KEY = b"key"


def _settled():
    cluster = FakeCluster(3)
    cluster.run(2.0)
    return cluster, *cluster.owners(KEY)


def _asks(cluster, name, flags=0, level=Level.ONE):
    cluster.seen.clear()
    assert cluster.ask(name, [GET, KEY, level, 0, flags])[0] == MISS
    return any(content[0] == READ for *_, content in cluster.seen)


@pytest.mark.parametrize("flags", [0, FLAG_RECEIPT])
def test_only_the_first_owner_misses_alone_and_only_at_level_one(flags):
    cluster, first, second, third = _settled()
    assert [_asks(cluster, name, flags) for name in (first, second, third)] == [False, True, True]
    assert _asks(cluster, first, flags, Level.QUORUM)
    assert cluster.ask(first, [GET, KEY, Level.ONE, 0, flags]).reason == MissReason.NEVER_WRITTEN


@pytest.mark.parametrize("flags", [0, FLAG_RECEIPT])
def test_misses_behind_a_watermark_are_probed_rarely_unless_probes_find_values(flags):
    cluster, first, *_ = _settled()
    node, partition = cluster.nodes[first], cluster.partition(KEY)
    node.engine.absence.inherit_watermark(partition, node.turn.clock.last)

    def asked(count):
        before = sum(each.counters.replica_reads for each in cluster.nodes.values())
        for _ in range(count):
            cluster.ask(first, [GET, KEY, Level.ONE, 0, flags], 0.005)
        return sum(each.counters.replica_reads for each in cluster.nodes.values()) - before

    assert asked(3 * PROBE_ONE_IN + 1) == 3
    cluster.ask(first, set_message(KEY, b"value", level=Level.ALL))
    node.engine.store.remove(partition, KEY)
    assert VALUE in [cluster.ask(first, [GET, KEY, Level.ONE, 0, flags], 0.01)[0] for _ in range(PROBE_ONE_IN + 1)]
    for each in cluster.nodes.values():
        each.engine.store.remove(partition, KEY)
    assert PROBES_PER_HIT <= asked(PROBES_PER_HIT + 20) <= PROBES_PER_HIT + 1
    for change in (node.engine.warming.add, node.engine.warming.discard):
        change(partition)
        node.cluster.routes.refresh()
    assert asked(PROBES_LIMIT // 5) == PROBES_LIMIT // 5


def test_a_key_that_only_the_first_owner_evicted_is_found():
    cluster, first, *_ = _settled()
    cluster.ask(first, [SET, KEY, 1, b"value"])
    assert cluster.nodes[first].engine.evictor.evict_one()
    assert cluster.ask(first, [GET, KEY, Level.ONE])[0] == VALUE


def test_a_write_through_an_owner_that_cannot_reach_the_first_is_found():
    cluster, first, second, _ = _settled()
    cluster.cut_link(first, second)
    assert cluster.ask(second, [SET, KEY, 1, b"value"], 0.01)[0] == DONE
    assert cluster.ask(first, [GET, KEY, Level.ONE])[0] == VALUE
