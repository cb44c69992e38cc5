"""Writes wait for all owners before the first read is local, and until the last one was."""

import pytest

from dynacache.common.wire.messages import REPORT, TOPOLOGY
from dynacache.config import Config
from dynacache.core.node.peers.local_reads import LocalReadSettings
from tests.local_reads import LOCAL, zoned


def _restart(cluster, name, config):
    cluster.kill(name)
    cluster.config = config
    cluster.restart(name)


def _modes(cluster):
    return {
        (node.cluster.routes.awaits_all_owners, node.cluster.routes.has_local_reads) for node in cluster.nodes.values()
    }


def _report(cluster, name):
    return cluster.ask(name, [REPORT, "status"], 0.0).report["local_reads"]


@pytest.mark.parametrize(("before", "after"), [(Config(), LOCAL), (LOCAL, Config())])
def test_a_rolling_restart_passes_through_waiting_without_local_reads(before, after):
    cluster = zoned(config=before)
    assert _modes(cluster) == {(before is LOCAL,) * 2}
    for name in ("n1", "n2"):
        _restart(cluster, name, after)
        cluster.run(0.1)
        assert _modes(cluster) == {(True, False)}
    _restart(cluster, "n3", after)
    cluster.run(0.1)
    assert _modes(cluster) == {(after is LOCAL,) * 2}
    assert [each for each in cluster.pushed if each[0] == TOPOLOGY][-1].local_reads is (after is LOCAL)


def test_a_member_without_the_setting_is_named():
    cluster = zoned("abca")
    assert _report(cluster, "n1") == {"on": True, "requested": True, "prevented_by": []}
    _restart(cluster, "n4", Config())
    cluster.run(0.1)
    for name in cluster.nodes:
        assert _report(cluster, name) == {"on": False, "requested": True, "prevented_by": ["n4"]}
    logged = [(name, note.fields) for name, note in cluster.notes if note.event == "local_reads.off"]
    assert sorted(logged) == [(name, {"prevented_by": ["n4"]}) for name in ("n1", "n2", "n3")]


def test_they_stay_on_through_a_restart_beside_a_dead_member():
    cluster = zoned()
    cluster.kill("n3")
    cluster.pushed.clear()
    _restart(cluster, "n2", LOCAL)
    cluster.run(0.1)
    assert _modes(cluster) == {(True, True)}
    told = [each.local_reads for each in cluster.pushed if each[0] == TOPOLOGY]
    assert set(told) == {None, True}, "a node that has heard from no peer says nothing"


def test_they_no_longer_depend_on_a_member_that_has_left():
    settings = LocalReadSettings("a", is_set_here=True)
    assert settings.agreement([]).is_on
    settings.announced("b", True)
    settings.announced("c", False)
    assert settings.agreement(["b", "c"]).prevented_by == ("c",)
    assert settings.agreement(["b"]).is_on
