"""`cluster status` shows the nodes that requests treat differently."""

from dynacache.common.wire.limits import Limit
from dynacache.common.wire.messages import PAYLOAD_RAW, SET
from dynacache.core.node.admin.conditions import observed_conditions
from dynacache.core.observability.conditions import broken_links, merge_conditions


def test_a_paused_node_is_silent_and_recovers(command, cores):
    assert command("cluster status").record["conditions"] == {}
    cores.cluster.paused.add("n3")
    cores.cluster.ask("n1", [SET, b"key", PAYLOAD_RAW, b"value"])
    cores.pause(3.0)
    ran = command("cluster status")
    assert ran.rows["n3"][-1].startswith("silent; ")
    assert ran.record["conditions"] == {"n3": {"silent": ["n1", "n2"]}}
    cores.cluster.paused.clear()
    cores.pause(10.0)
    assert command("cluster status").record["conditions"] == {}


def test_status_names_the_two_ends_of_a_broken_link(command, cores):
    cores.cluster.cut_link("n1", "n2")
    cores.pause(6.0)
    ran = command("cluster status")
    assert ran.record["broken_links"] == [["n1", "n2"]]
    assert "broken link between n1 and n2" in ran.result.notes
    assert ["broken link" in row[-1] for row in ran.rows.values()] == [True, True, False]
    cores.cluster.heal()
    cores.pause(3.0)
    assert command("cluster status").record["broken_links"] == []


def test_broken_links_between_workers_are_listed_once_for_their_machines():
    conditions = {"a0": {"hidden": ["b0", "b1"]}, "b0": {"hidden": ["a0", "b1"]}, "c0": {"silent": ["a0"]}}
    assert broken_links(conditions, {"a0": "a", "b0": "b", "b1": "b"}) == [["a", "b"], ["b0", "b1"]]


def test_an_isolated_node_speaks_only_for_itself(command, cores):
    cores.cluster.paused |= {"n2", "n3"}
    cores.cluster.ask("n1", [SET, b"key", PAYLOAD_RAW, b"value"])
    cores.pause(3.0)
    ran = command("cluster status")
    assert "isolated" in ran.rows["n1"][-1]
    assert ran.record["nodes"]["n1"]["conditions"]["n2"] == ["silent"]
    assert list(ran.record["conditions"]) == ["n1"]


def test_a_drained_node_is_on_standby_and_one_outside_the_ring_is_not(command, cores):
    cores.cluster.join("n4")
    cores.pause(10.0)
    command("cluster drain n2 --wait")
    assert command("cluster status").record["conditions"] == {"n2": {"standby": ["n1", "n2", "n3", "n4"]}}


def test_peers_report_the_conditions_of_a_node_of_an_older_release(cores):
    view = cores.cluster.nodes["n1"].cluster
    view.is_lagging = True
    view.links.link("n2").health.set_slow(True)
    for is_reachable in (False, True):
        view.links.link("n3").health.set_reachable(is_reachable)
    merged = merge_conditions({"n1": {"conditions": observed_conditions(view)}, "n2": {}, "n3": {}})
    assert merged == {"n1": {"lagging": ["n1"]}, "n2": {"slow": ["n1"]}, "n3": {"standby": ["n1"]}}


def test_status_names_a_database_that_needs_colocation(command, cores):
    for name in ("n1", "n2"):
        cores.cluster.nodes[name].namespace_admin.refusals.add(Limit.CROSS_PARTITION, "")
    (note,) = command("cluster status").result.notes
    assert note.startswith("Redis database 0 refuses")
    assert note.endswith("(2 so far); empty it and run `dynacache namespaces set 0 --colocated`")
    command("namespaces set 0 --colocated")
    assert command("cluster status").result.notes == ()
