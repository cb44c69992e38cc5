"""A load is one hit or one miss at the node where it arrived, although another grants its lease."""

import pytest

from dynacache.common.versioning.marks import make_mark
from dynacache.common.wire.leases import CLAIM_ALWAYS, CLAIM_IF_MISSING
from dynacache.common.wire.messages import (
    DELETE,
    FLAG_MAY_MISS,
    FLAG_METADATA,
    FLAG_UNCOUNTED,
    GET,
    MISS,
    REPORT,
    VALUE,
)
from tests.core.node.direct.rig import plain
from tests.local_reads import zoned

KEY = b"page:1"


def load(flags=0, claim=CLAIM_IF_MISSING):
    return [GET, KEY, 0, 0, FLAG_METADATA | flags, None, make_mark(0), None, [b"holder", 1000, claim]]


def counts(cluster):
    counters = {name: node.turn.counters for name, node in cluster.nodes.items()}
    return {name: (each.hits, each.misses) for name, each in counters.items() if each.hits or each.misses}


@pytest.mark.parametrize("flags", [0, FLAG_MAY_MISS])
@pytest.mark.parametrize("reason", ["never_written", "deleted"])
def test_a_miss_is_counted_where_it_arrived(flags, reason):
    cluster = zoned()
    first, local, _ = cluster.owners(KEY)
    if reason == "deleted":
        cluster.ask(first, plain(KEY))
        cluster.ask(first, [DELETE, KEY])
    assert cluster.ask(local, load(flags))[0] == MISS
    assert cluster.nodes[first].updater.leases.held
    assert counts(cluster) == {local: (0, 1)}
    assert cluster.ask(local, [REPORT, "misses"]).report["by_reason"][reason] == 1
    assert cluster.ask(local, [REPORT, "explain", KEY]).report["last_miss"]["answers"] == {first: "had no value"}


def test_a_hit_is_counted_where_it_arrived_and_a_second_read_nowhere():
    cluster = zoned()
    first, local, _ = cluster.owners(KEY)
    assert cluster.ask(local, load(FLAG_MAY_MISS | FLAG_UNCOUNTED))[0] == MISS
    cluster.ask(first, plain(KEY))
    assert cluster.ask(first, load(FLAG_MAY_MISS | FLAG_UNCOUNTED))[0] == VALUE
    assert counts(cluster) == {}
    assert cluster.ask(local, load(claim=CLAIM_ALWAYS))[0] == VALUE
    assert counts(cluster) == {local: (1, 0)}


def test_forwarded_misses_bring_the_next_probe_of_the_first_owner_closer():
    cluster = zoned()
    first, local, _ = cluster.owners(KEY)
    cluster.ask(local, load(FLAG_MAY_MISS))
    assert cluster.nodes[first].turn.counters.uncounted_misses == 1
