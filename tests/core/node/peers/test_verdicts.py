"""When a link outranks gossip."""

import attrs
import pytest

from dynacache.config import CoordinationConfig
from dynacache.core.cluster.swim.state import Liveness, Member
from dynacache.core.node.peers.verdicts import ANSWER_VALID_S, is_contradicted
from dynacache.core.runtime.links import Links
from tests.common.placement.strategies import entry
from tests.fake_cluster import FakeCluster

DEAD = Member("peer", "host", 1, generation=5, state=Liveness.DEAD)
STOPPED = attrs.evolve(DEAD, state=Liveness.LEFT, stopped=True)
SAME_PROCESS = attrs.evolve(entry("peer"), generation=5)
NEXT_PROCESS = attrs.evolve(entry("peer"), generation=6)


@pytest.fixture
def links():
    """The peer is connected, and answered a ping at time 0."""
    links = Links(CoordinationConfig(), suspect=[].append)
    links.connected("peer", 1, bulk=False, now_s=0.0)
    links.link("peer").answered_s = 0.0
    return links


@pytest.mark.parametrize("verdict", [DEAD, STOPPED])
def test_a_verdict_on_an_earlier_process_does_not_count_while_the_next_is_connected(links, verdict):
    assert is_contradicted(verdict, NEXT_PROCESS, links.link("peer"), 60.0)
    links.disconnected(1, 60.0)
    assert not is_contradicted(verdict, NEXT_PROCESS, links.link("peer"), 60.0)


def test_only_a_recent_answer_without_a_late_one_since_outranks_a_death(links):
    link = links.link("peer")
    assert is_contradicted(DEAD, SAME_PROCESS, link, 1.0)
    assert not is_contradicted(DEAD, SAME_PROCESS, link, ANSWER_VALID_S)
    link.health.missed_round()
    assert not is_contradicted(DEAD, SAME_PROCESS, link, 1.0)


def test_a_peer_that_announces_its_stop_is_believed(links):
    assert not is_contradicted(STOPPED, SAME_PROCESS, links.link("peer"), 1.0)


def test_a_contradicted_verdict_counts_once_the_peer_is_lost():
    cluster = FakeCluster(3)
    cluster.run(5.0)
    node = cluster.nodes["n1"]
    link = node.links.link("n3")
    cluster.kill("n3")
    cluster.run(30.0)
    assert node.members.liveness("n3") == "dead"

    node.links.connected("n3", 99, bulk=False, now_s=node.members.turn.now_s)
    link.answered_s = node.members.turn.now_s
    node.members._follow_verdict(node.members.swim.member("n3"))
    assert not link.down
    node.links.disconnected(99, link.answered_s)
    cluster.run(ANSWER_VALID_S + 1)
    assert link.down
