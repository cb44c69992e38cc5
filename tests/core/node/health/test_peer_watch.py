"""Nodes work around a silent or slow peer, and report their own isolation."""

from collections import Counter

import pytest

from dynacache.common.wire.messages import CLOCK, DONE, ERROR, GET, INCREMENT, PING, SET
from dynacache.core.events import LoopLag
from dynacache.errors import TimedOut
from dynacache.types import MEMBER_ISOLATED, MEMBER_SLOW, Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

KEY = b"key"
RAW = 1


def states_from(cluster, name):
    return cluster.nodes[name].members.topology_message()[3]


def with_paused_coordinator():
    """Return a cluster in which the key's first owner has just been paused, and a node that is no owner."""
    cluster = FakeCluster(4)
    (outsider,) = set(cluster.nodes) - set(cluster.owners(KEY))
    cluster.ask(outsider, set_message(KEY, b"old", level=Level.ALL))
    cluster.paused.add(cluster.owners(KEY)[0])
    return cluster, outsider


def stutter(cluster, names, writer, writer_lag_s=0.0):
    """Let nodes run for 50 ms in 400 for a while, and leave them paused."""
    for _ in range(6):
        if writer_lag_s:
            cluster.tell(writer, LoopLag(writer_lag_s))
        cluster.paused = set(names)
        cluster.ask(writer, [SET, KEY, RAW, b"old"], 0.35)
        cluster.paused = set()
        cluster.run(0.051)
    cluster.paused = set(names)


def test_healthy_nodes_send_no_pings():
    cluster = FakeCluster()
    for _ in range(10):
        cluster.ask(cluster.owners(KEY)[1], [INCREMENT, KEY, 1])
    assert [CLOCK, 0] not in [content for *_, content in cluster.seen]


def test_a_forwarded_read_goes_to_another_owner():
    cluster, outsider = with_paused_coordinator()
    assert cluster.ask(outsider, [GET, KEY], 1.35).payload == b"old"
    assert cluster.ask(outsider, [GET, KEY], 0.01).payload == b"old"


def test_a_forwarded_set_is_repeated_and_its_first_attempt_never_runs():
    cluster, outsider = with_paused_coordinator()
    assert cluster.ask(outsider, [SET, KEY, RAW, b"first"], 2.7)[0] == DONE
    assert cluster.ask(outsider, [SET, KEY, RAW, b"second"], 0.6)[0] == DONE
    cluster.paused.clear()
    cluster.run(0.5)
    assert cluster.ask(outsider, [GET, KEY, Level.ALL]).payload == b"second"


def test_only_the_increment_in_flight_fails():
    cluster = FakeCluster()
    first, _, third = cluster.owners(KEY)
    cluster.paused.add(first)
    reply = cluster.ask(third, [INCREMENT, KEY, 1], 2.8)
    assert (reply[0], reply.code) == (ERROR, TimedOut.code)
    assert cluster.ask(third, [INCREMENT, KEY, 10], 0.1).value == 10
    cluster.paused.clear()
    cluster.run(0.3)
    assert cluster.nodes[third].forwarder.earlier_owners(cluster.partition(KEY), 0)[0] == (
        cluster.nodes[third].links.link(first).connection
    )


def test_writes_are_withheld_from_a_node_that_a_client_suspects():
    cluster = FakeCluster()
    first, second, third = cluster.owners(KEY)
    cluster.paused.add(first)
    cluster.ask(third, [PING, [first, ["malformed"], "unknown"]], 0.7)
    replies = cluster.ask_many(second, [[INCREMENT, KEY, 1], [INCREMENT, KEY, 10]], 0.7)
    assert [reply.value for reply in replies] == [1, 11]
    cluster.paused.clear()
    cluster.run(0.3)
    assert cluster.ask(second, [INCREMENT, KEY, 100]).value == 111


@pytest.mark.parametrize(("stalled", "seconds"), [((0,), 1.3), ((0, 2), 1.8), ((0, 1), 1.8)])
def test_a_wrong_suspicion_neither_fails_nor_repeats_a_write(stalled, seconds):
    cluster = FakeCluster()
    owners = cluster.owners(KEY)
    cluster.paused = {owners[0]}
    cluster.ask(owners[1], [INCREMENT, KEY, 1], 0)
    cluster.paused = {owners[each] for each in stalled}
    cluster.run(seconds)
    cluster.paused.clear()
    cluster.run(0.3)
    assert [reply.value for reply in cluster.replies[max(cluster.replies)]] == [1]
    assert cluster.ask(owners[1], [INCREMENT, KEY, 1]).value == 2


def test_a_peer_that_answers_pings_may_take_long_for_a_request():
    cluster = FakeCluster()
    first, second, third = cluster.owners(KEY)
    cluster.paused.add(third)
    assert cluster.ask(second, [INCREMENT, KEY, 1, Level.ALL, 5_000], 2.5) is None
    assert cluster.nodes[second].links.link(first).health.answers
    cluster.paused.clear()
    cluster.run(0.2)
    assert cluster.replies[max(cluster.replies)][0].value == 1


def test_an_isolated_node_says_so_and_answers_reads_without_waiting():
    cluster = FakeCluster()
    cluster.ask("n1", [SET, KEY, RAW, b"old"], 2)
    cluster.cut |= {frozenset(("n1", "n2")), frozenset(("n1", "n3"))}
    cluster.run(4.2)
    assert states_from(cluster, "n1")["n1"] == MEMBER_ISOLATED
    assert MEMBER_ISOLATED not in states_from(cluster, "n2").values()
    assert cluster.ask("n1", [GET, KEY], 1.1).payload == b"old"
    for _ in range(10):
        assert cluster.ask("n1", [GET, KEY], 0).payload == b"old"
        cluster.run(0.3)
    cluster.cut.clear()
    cluster.run(3)
    assert states_from(cluster, "n1")["n1"] == 0


@pytest.mark.parametrize(("killed", "level"), [((), "info"), (("n3",), "info"), (("n2", "n3"), "warning")])
def test_isolation_is_no_warning_if_graceful_stops_have_caused_it(killed, level):
    cluster = FakeCluster()
    for name in ("n2", "n3"):
        if name in killed:
            cluster.kill(name)
        else:
            cluster.stop(name, 1)
        cluster.run(4.2)
    assert [note.level for name, note in cluster.notes if (name, note.event) == ("n1", "node.isolated")] == [level]


def test_sets_skip_a_slow_first_owner_which_still_returns_them():
    cluster = FakeCluster()
    first, second, _ = cluster.owners(KEY)
    stutter(cluster, [first], second)
    assert states_from(cluster, second)[first] == MEMBER_SLOW
    assert cluster.ask(second, [SET, KEY, RAW, b"new"], 0.004)[0] == DONE
    for _ in range(2):
        assert cluster.ask(second, [GET, KEY, Level.QUORUM], 0.004).payload == b"new"
    cluster.paused.clear()
    assert cluster.ask(first, [GET, KEY], 2.5).payload == b"new"
    assert states_from(cluster, second)[first] == 0


@pytest.mark.parametrize("was_slow", [False, True])
def test_no_peer_is_slow_to_a_node_that_is_nearly_as_saturated(was_slow):
    cluster = FakeCluster()
    if was_slow:
        stutter(cluster, ["n1"], "n3")
        assert states_from(cluster, "n3")["n1"] == MEMBER_SLOW
    stutter(cluster, ["n1"], "n3", writer_lag_s=0.15)
    assert states_from(cluster, "n3")["n1"] == 0


def test_no_peer_is_slow_if_all_are():
    cluster = FakeCluster()
    stutter(cluster, ["n1", "n2"], "n3")
    assert MEMBER_SLOW not in states_from(cluster, "n3").values()


def test_a_large_cluster_is_surveyed_only_for_a_peer_that_stays_quiet():
    cluster = FakeCluster(18, repair=False)
    cluster.ask("n1", [PING, ["n2"]], 2.0)  # the checks of quiet links come later
    assert {(source, target) for source, target, _, content in cluster.seen if content[:2] == [CLOCK, 0]} == {
        ("n1", "n2")
    }
    cluster.run(0.5)

    cluster.paused.add("n2")
    cluster.ask("n1", [PING, ["n2"]], 1.3)
    assert len({name for name, note in cluster.notes if note.event == "peer.silent"}) == 17

    cluster.paused = set(cluster.nodes) - {"n1"}
    cluster.run(2.1)
    assert cluster.nodes["n1"].links.is_isolated


def pings_from(cluster, name):
    return [content for source, *_, content in cluster.seen if source == name and content[:2] == [CLOCK, 0]]


def with_false_alarms():
    """Return a large cluster in which n1 is short of CPU, and has just suspected every peer for nothing."""
    cluster = FakeCluster(18, repair=False)
    cluster.tell("n1", LoopLag(0.2))
    cluster.ask("n1", [PING, list(cluster.nodes)[1:]], 0.35)
    return cluster


def test_a_saturated_node_of_a_large_cluster_pings_a_prompt_suspect_only_once():
    cluster = with_false_alarms()
    cluster.run(1.5)
    assert len(pings_from(cluster, "n1")) == 17


def test_after_false_alarms_a_short_delay_is_not_passed_on_and_silence_is_found_as_soon():
    cluster = with_false_alarms()
    cluster.seen.clear()
    cluster.paused.add("n2")
    cluster.ask("n1", [PING, ["n2"]], 0.7)
    assert pings_from(cluster, "n1") == []  # the one to n2 has not arrived
    cluster.run(0.35)
    assert not cluster.nodes["n1"].links.link("n2").health.answers
    cluster.run(1.3)
    assert len({name for name, note in cluster.notes if note.event == "peer.silent"}) == 17


def test_without_false_alarms_a_saturated_node_passes_a_suspicion_on_at_once():
    cluster = FakeCluster(18, repair=False)
    for name in cluster.nodes:
        cluster.tell(name, LoopLag(0.2))
    cluster.paused.add("n2")
    cluster.ask("n1", [PING, ["n2"]], 1.3)
    assert len({name for name, note in cluster.notes if note.event == "peer.silent"}) == 17


def test_an_idle_node_of_a_large_cluster_checks_each_machine_and_not_each_worker():
    cluster = FakeCluster(18, repair=False, machines="aaabbbcccdddeeefff")
    cluster.run(10)
    asked = [target for source, target, _, content in cluster.seen if source == "n1" and content[0] == CLOCK]
    per_machine = Counter(map(cluster.nodes["n1"].cluster.routes.machines.of, asked))
    assert len(per_machine) == 6
    assert all(3 <= count <= 7 for count in per_machine.values())
