"""A quorum read pulls the catalogue only if its node may lack a change that a replica has."""

import pytest

from dynacache.common.wire.marker_names import TAG, marker_name
from dynacache.common.wire.messages import DONE, GET, INVALIDATE, MISS, SET, VALUE
from dynacache.common.wire.requests import build
from dynacache.core.metadata.catalogue import Catalogue
from dynacache.core.metadata.marker_log import MarkerLog
from dynacache.core.metadata.recent_markers import AUTHORS_LIMIT, is_covered
from dynacache.types import Level
from tests.fake_cluster import FakeCluster


def settled_cluster():
    cluster = FakeCluster(3)
    cluster.run(3.0)
    _, _, *fields = build(SET, key=b"key", payload=b"\xc0", level=Level.ALL, tags=[b"row"])
    assert cluster.ask("n1", [SET, *fields], 0.01)[0] == DONE
    return cluster


def invalidate(cluster, node, tag, wait_s=0.01):
    assert cluster.ask(node, [INVALIDATE, TAG, b"", tag], wait_s)[0] == DONE


def test_reads_wait_for_no_marker_that_their_node_has_from_its_author():
    cluster = settled_cluster()
    for number in range(30):
        invalidate(cluster, f"n{1 + number % 3}", b"tag %d" % number)
        for node in cluster.nodes:
            assert cluster.ask(node, [GET, b"key", Level.QUORUM], 0.005)[0] == VALUE
    assert sum(node.counters.reads_held for node in cluster.nodes.values()) == 0


def test_a_read_still_pulls_a_marker_that_its_node_has_missed():
    cluster = settled_cluster()
    invalidate(cluster, "n1", b"other")
    assert cluster.ask("n3", [GET, b"key", Level.QUORUM], 0.01)[0] == VALUE
    cluster.cut_link("n1", "n3")
    invalidate(cluster, "n1", b"row", wait_s=0.2)
    invalidate(cluster, "n2", b"later", wait_s=0.01)
    assert marker_name(TAG, b"", b"row") not in cluster.nodes["n3"].catalogue.entries
    assert cluster.ask("n3", [GET, b"key", Level.QUORUM], 0.05)[0] == MISS


def add_marker(catalogue, author):
    stamp = catalogue.sequence + 1
    value = author.issue(stamp)
    catalogue.merge(marker_name(TAG, b"", b"%d" % stamp), stamp, value)
    return value


def test_a_summary_proves_nothing_across_a_gap_or_a_change_of_settings():
    catalogue, author, reader = Catalogue(), MarkerLog(1), MarkerLog(2)
    reader.receive(1, add_marker(catalogue, author))
    assert is_covered(catalogue.recent.summary_for(7), 0, reader)
    assert catalogue.recent.summary_for(7) is None

    reader.receive(2, add_marker(catalogue, author))
    summary = catalogue.recent.summary_for(7)
    assert [is_covered(summary, position, reader) for position in (0, 1)] == [False, True]

    catalogue.merge(b"Nweb", 3, b"settings")
    reader.receive(4, add_marker(catalogue, author))
    summary = catalogue.recent.summary_for(7)
    assert [is_covered(summary, position, reader) for position in (2, 3)] == [False, True]

    add_marker(catalogue, author)
    reader.receive(6, add_marker(catalogue, author))
    assert not is_covered(catalogue.recent.summary_for(7), 4, reader)


def test_a_summary_begins_after_the_authors_that_it_leaves_out():
    catalogue = Catalogue()
    for incarnation in range(AUTHORS_LIMIT + 5):
        add_marker(catalogue, MarkerLog(incarnation))
    position, *markers = catalogue.recent.summary_for(7)
    assert (position, len(markers)) == (5, 2 * AUTHORS_LIMIT)


@pytest.mark.parametrize("summary", [None, [], [0, 1], [0, "1", 0], b"\0", [[0]]])
def test_a_malformed_summary_proves_nothing(summary):
    assert not is_covered(summary, 9, MarkerLog(1))
