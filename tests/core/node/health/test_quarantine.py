"""A node with a wrong clock stops serving, stays a member, and cleans up before it returns."""

from typing import Any

import pytest

from dynacache.common.placement.table import MemberState
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.wire.messages import DELETE, DONE, ERROR, GET, MISS, VALUE
from dynacache.common.wire.peers import Clocked
from dynacache.core.node.health.quarantine import is_dated_after
from dynacache.core.versioning.records import packed
from dynacache.errors import ClockUnsafe
from dynacache.types import Instant, Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

RAW = 1
HOUR_MS = 3_600_000


def _notes(cluster: FakeCluster, name: str) -> list[str]:
    return [note.event for node, note in cluster.notes if node == name and note.event.startswith("clock.")]


@pytest.mark.parametrize("offset_ms", [HOUR_MS, -HOUR_MS, 2_000])
def test_a_node_whose_clock_jumps_serves_nothing_until_it_is_right(offset_ms: int) -> None:
    cluster = FakeCluster(3)
    cluster.run(1.5)
    cluster.wall_offset_ms["n3"] = offset_ms
    cluster.run(0.6)
    for message in (set_message(b"key", b"value", level=Level.ONE), [GET, b"key", Level.ONE], [DELETE, b"key"]):
        reply = cluster.ask("n3", message)
        assert (reply[0], reply.code) == (ERROR, ClockUnsafe.code)
    assert ClockUnsafe.definite
    assert cluster.ask("n1", set_message(b"key", b"value", level=Level.QUORUM))[0] == DONE
    assert cluster.ask("n2", [GET, b"key", Level.STRICT_QUORUM]).payload == b"value"
    assert cluster.record("n3", b"key") is None, "it acknowledges nothing"
    assert cluster.ask("n1", [GET, b"key", Level.ALL, 300], 0.5)[0] == ERROR
    cluster.run(20.0)
    states = {row["node"]: row["state"] for row in cluster.nodes["n1"].reports.status()["members"]}
    assert states["n3"] == "alive", "it stays in gossip"
    cluster.wall_offset_ms["n3"] = 0
    cluster.run(2.0)
    assert cluster.ask("n3", [GET, b"key", Level.QUORUM]).payload == b"value"
    assert "clock.unsafe" in _notes(cluster, "n3")
    assert not cluster.nodes["n3"].engine.warming, "the jump was caught before it had dated anything"


def test_a_jump_is_caught_in_the_turn_that_first_sees_it() -> None:
    cluster = FakeCluster(3)
    cluster.run(1.5)
    cluster.ask("n3", set_message(b"key", b"value", level=Level.ALL, ttl_ms=60_000))
    before = cluster.nodes["n3"].turn.clock.last
    cluster.wall_offset_ms["n3"] = HOUR_MS
    assert cluster.ask("n3", set_message(b"key", b"later", level=Level.ONE), 0.0).code == ClockUnsafe.code
    assert cluster.ask("n3", [GET, b"key", Level.ONE], 0.0).code == ClockUnsafe.code
    cluster.run(5.0)
    assert cluster.nodes["n3"].turn.clock.last >> 16 <= (before >> 16) + 6_000
    assert cluster.record("n3", b"key") is not None, "nothing expired by the wrong clock"


def test_a_jump_that_one_peer_contradicts_while_the_other_is_silent_affects_no_timestamp() -> None:
    cluster = FakeCluster(3)
    cluster.run(1.5)
    cluster.paused.add("n2")
    cluster.wall_offset_ms["n3"] = HOUR_MS
    cluster.run(1.5)
    assert cluster.ask("n3", set_message(b"key", b"value", level=Level.ONE)).code == ClockUnsafe.code
    cluster.wall_offset_ms["n3"] = 0
    cluster.paused.clear()
    cluster.run(2.0)
    node = cluster.nodes["n3"]
    assert node.turn.clock.last >> 16 <= cluster.instant("n3").wall_ms + 1
    assert cluster.ask("n3", set_message(b"key", b"value", level=Level.ALL))[0] == DONE, "peers accept its writes"
    assert not node.engine.warming


@pytest.mark.parametrize("back_ms", [2_000, HOUR_MS])
def test_an_unconfirmed_jump_back_extends_no_ttl(back_ms: int) -> None:
    cluster = FakeCluster(3)
    cluster.run(1.5)
    assert cluster.ask("n3", set_message(b"key", b"value", level=Level.ALL, ttl_ms=5_000))[0] == DONE
    cluster.paused.update(("n1", "n2"))
    cluster.run(1.0)
    cluster.wall_offset_ms["n3"] = -back_ms
    cluster.run(2.5)
    node = cluster.nodes["n3"]
    assert node.turn.state.clock_safe
    assert cluster.ask("n3", [GET, b"key", Level.ONE, 300], 0.5).payload == b"value"
    cluster.run(1.5)
    reply = cluster.ask("n3", [GET, b"key", Level.ONE, 300], 0.5)
    assert reply is None or reply[0] != VALUE, "its TTL has expired"
    lead_ms = node.quarantine.watch.lead_ms
    assert back_ms - 5 <= lead_ms <= back_ms + 5
    cluster.wall_offset_ms["n3"] = 0
    cluster.run(1.5)
    assert node.quarantine.watch.lead_ms <= 5, "the clock was set right again"
    cluster.wall_offset_ms["n3"] = -back_ms
    cluster.run(1.5)
    cluster.paused.clear()
    cluster.run(3.0)
    assert node.quarantine.watch.lead_ms == 0.0, "peers have answered"
    assert not node.turn.state.clock_safe, "and contradicted"


def test_an_unconfirmed_jump_ahead_and_back_is_detected() -> None:
    """Otherwise its writes would be dated in the future, outlive their TTL, and beat later writes."""
    cluster = FakeCluster(3)
    cluster.run(1.5)
    assert cluster.ask("n3", set_message(b"kept", b"value", level=Level.ALL))[0] == DONE
    cluster.paused.update(("n1", "n2"))
    cluster.run(1.0)
    cluster.wall_offset_ms["n3"] = 46_000
    cluster.run(2.0)
    assert cluster.ask("n3", set_message(b"key", b"dated", level=Level.ONE, ttl_ms=15_000), 0.0)[0] == DONE
    tried: list[Any] = set_message(b"tried", b"dated", level=Level.QUORUM, timeout_ms=30_000, operation_id=b"operation")
    assert cluster.ask("n3", [*tried], 0.5) is None
    cluster.wall_offset_ms["n3"] = 0
    cluster.run(2.0)
    node = cluster.nodes["n3"]
    assert node.turn.clock.last >> 16 > cluster.instant("n3").wall_ms + 40_000
    cluster.paused.clear()
    cluster.run(12.0)
    assert node.turn.clock.last >> 16 <= cluster.instant("n3").wall_ms + 1
    assert cluster.record("n3", b"key") is None
    assert cluster.record("n3", b"kept") is not None
    assert node.turn.state.clock_safe
    assert not node.engine.warming, "its state transfer has finished"
    assert cluster.ask("n3", set_message(b"key", b"later", level=Level.ALL))[0] == DONE, "peers accept its writes"
    assert cluster.record("n1", b"tried") is None, "it was given up before the clock was right again"
    assert cluster.ask("n3", [*tried])[0] == DONE
    assert cluster.record("n1", b"tried") is not None, "a retry is done anew"


@pytest.mark.parametrize("jump_ms", [46_000, -7_000])
def test_an_unconfirmed_jump_is_quarantined_when_the_first_peer_answers(jump_ms: int) -> None:
    cluster = FakeCluster(3)
    cluster.run(1.5)
    cluster.paused.update(("n1", "n2"))
    cluster.run(1.0)
    cluster.wall_offset_ms["n3"] = jump_ms
    cluster.run(2.0)
    node = cluster.nodes["n3"]
    assert node.quarantine.report()["trust"] == "safe", "as after a suspension, or a correction"
    cluster.paused.discard("n1")
    cluster.run(2.5)
    assert node.quarantine.report()["trust"] == "unsafe", "though the other peer is silent"
    cluster.wall_offset_ms["n3"] = 0
    cluster.paused.clear()
    cluster.run(12.0)
    assert node.turn.state.clock_safe
    assert node.turn.clock.last >> 16 <= cluster.instant("n3").wall_ms + 1, "nothing is dated ahead any more"


def test_after_a_suspension_time_follows_the_peers() -> None:
    cluster = FakeCluster(3)
    cluster.run(1.5)
    assert cluster.ask("n3", set_message(b"key", b"value", level=Level.ALL, ttl_ms=15_000))[0] == DONE
    cluster.paused.update(("n1", "n2"))
    cluster.run(1.0)
    cluster.wall_offset_ms["n3"] = 46_000
    cluster.run(2.0)
    cluster.wall_offset_ms.update(n1=46_000, n2=46_000)
    cluster.paused.clear()
    cluster.run(3.0)
    node = cluster.nodes["n3"]
    assert node.turn.state.clock_safe
    assert not node.quarantine.watch.doubtful
    assert not node.engine.warming
    assert node.quarantine.quarantines == 0


def test_clocks_that_jump_together_stop_no_node_for_long() -> None:
    cluster = FakeCluster(3)
    cluster.run(1.5)
    for offset_ms in (HOUR_MS, -HOUR_MS):
        cluster.wall_offset_ms = dict.fromkeys(cluster.nodes, offset_ms)
        cluster.run(0.7)
        assert cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))[0] == DONE
        assert cluster.ask("n2", [GET, b"key", Level.ALL]).payload == b"value"
    assert not any(node.engine.warming for node in cluster.nodes.values())
    assert not any("clock.unsafe" in _notes(cluster, name) for name in cluster.nodes)


def test_one_wrong_peer_is_only_logged() -> None:
    cluster = FakeCluster(3)
    cluster.wall_offset_ms["n3"] = 5_000
    cluster.run(5.0)
    assert _notes(cluster, "n1") == _notes(cluster, "n2") == ["clock.peer_skewed"]
    report = cluster.nodes["n1"].quarantine.report()
    assert report["peers_skewed"] == ["n3"]
    assert report["trust"] == "safe"


def _ran_ahead() -> FakeCluster:
    """Return a cluster in which n3 wrote and expired keys with a fast clock, which is now corrected."""
    cluster = FakeCluster(3)
    cluster.run(1.5)
    assert cluster.ask("n1", set_message(b"lives", b"value", level=Level.ALL, ttl_ms=60_000))[0] == DONE
    assert cluster.ask("n1", set_message(b"stays", b"value", level=Level.ALL))[0] == DONE
    for name in ("n1", "n2"):
        cluster.cut_link("n3", name)
    cluster.wall_offset_ms["n3"] = HOUR_MS
    cluster.run(2.0)
    assert cluster.ask("n3", set_message(b"future", b"value", level=Level.ONE, timeout_ms=100))[0] == DONE, (
        "the skew is unnoticed"
    )
    assert cluster.ask("n3", set_message(b"stays", b"future", level=Level.ONE, timeout_ms=100))[0] == DONE
    assert cluster.ask("n3", [GET, b"lives", Level.ONE, 100])[0] == MISS, "expired for it"
    cluster.heal()
    cluster.run(3.0)
    assert cluster.ask("n3", [GET, b"stays"]).code == ClockUnsafe.code
    return cluster


def test_a_clock_that_had_run_ahead_leaves_no_traces() -> None:
    cluster = _ran_ahead()
    cluster.wall_offset_ms["n3"] = 0
    cluster.run(0.7)
    node = cluster.nodes["n3"]
    assert node.turn.state.clock_safe
    cluster.run(10.0)
    assert node.turn.clock.last >> 16 <= cluster.instant("n3").wall_ms + 1
    for name in cluster.nodes:
        assert cluster.ask(name, [GET, b"lives", Level.ALL]).payload == b"value"
        assert cluster.ask(name, [GET, b"stays", Level.ALL]).payload == b"value"
        assert cluster.ask(name, [GET, b"future", Level.ALL])[0] == MISS
    assert cluster.ask("n3", set_message(b"stays", b"now", level=Level.ALL))[0] == DONE, "peers accept its writes"


def test_hints_dated_in_the_future_are_removed_in_slices_before_the_node_serves() -> None:
    cluster = _ran_ahead()
    node, issuer = cluster.nodes["n3"], ActorIssuer(9)
    for number in range(2_000):
        time_ms = cluster.instant("n1").wall_ms + HOUR_MS * (number > 0)
        record = packed.write(None, issuer, time_ms << 16, 0, RAW, b"value", time_ms)[1]
        assert node.hints.add("absent", 0, b"%d" % number, record, node.turn.now_ms, counted=True)
    cluster.wall_offset_ms["n3"] = 0
    counts = [2_000]
    while not node.turn.state.clock_safe:
        cluster.run(0.001)
        counts.append(node.hints.counts().get("absent", 0))
    assert len(set(counts)) > 3
    lost = [note for _, note in cluster.notes if note.event == "hint.lost" and note.fields["target"] == "absent"]
    assert len(lost) == 1_999


def test_a_node_that_had_run_ahead_comes_back_warming() -> None:
    cluster = _ran_ahead()
    cluster.wall_offset_ms["n3"] = 0
    warming = 0
    for _ in range(2_000):
        cluster.run(0.001)
        warming = max(warming, len(cluster.nodes["n3"].engine.warming))
    assert warming == 1024
    cluster.run(10.0)
    assert not cluster.nodes["n3"].engine.warming


def test_two_nodes_whose_clocks_disagree_both_stop_serving() -> None:
    cluster = FakeCluster(2)
    cluster.wall_offset_ms["n2"] = 5_000
    cluster.run(4.0)
    replies = [cluster.ask(name, [GET, b"key"]) for name in cluster.nodes]
    assert [reply.code for reply in replies] == [ClockUnsafe.code] * 2
    cluster.wall_offset_ms["n2"] = 0
    cluster.run(3.0)
    assert all(cluster.ask(name, [GET, b"key"])[0] == MISS for name in cluster.nodes)


def test_the_last_member_serves_again_once_the_peer_that_contradicted_it_has_left() -> None:
    cluster = FakeCluster(2)
    cluster.wall_offset_ms["n2"] = HOUR_MS
    cluster.run(3.0)
    cluster.kill("n2")
    cluster.run(3.0)
    assert not cluster.nodes["n1"].turn.state.clock_safe
    cluster.set_state("n2", MemberState.LEFT, known_to=("n1",))
    cluster.run(1.0)
    assert cluster.ask("n1", set_message(b"key", b"value", level=Level.ONE))[0] == DONE


def test_a_request_forwarded_to_a_node_in_quarantine_is_served_by_another() -> None:
    cluster = FakeCluster(5)
    cluster.run(1.5)
    owners = cluster.owners(b"key")
    outside = next(name for name in cluster.nodes if name not in owners)
    cluster.wall_offset_ms[owners[0]] = HOUR_MS
    cluster.run(0.7)
    assert cluster.ask(outside, set_message(b"key", b"value", level=Level.QUORUM))[0] == DONE
    assert cluster.ask(outside, [GET, b"key", Level.QUORUM])[0] == VALUE


def test_is_dated_after() -> None:
    issuer = ActorIssuer(1)
    early = packed.write(None, issuer, 1_000 << 16, 0, 0, b"v", 1_000)[1]
    late = packed.write(None, issuer, 9_000 << 16, 0, 0, b"v", 9_000)[1]
    deleted = packed.delete(None, issuer, 9_000 << 16, 9_000)[1]
    assert [is_dated_after(record, 5_000) for record in (early, late, deleted)] == [False, True, True]
    both = packed.merge(early, late)
    assert both[1] == packed.MANY
    assert is_dated_after(both, 5_000)
    assert not is_dated_after(both, 9_000)
    outlived = packed.write(None, issuer, 1_000 << 16, 8_000, 0, b"v", 1_000, None, True)[1]
    expired = packed.clean(outlived, 8_500)
    assert expired is not None
    assert is_dated_after(expired, 5_000), "an expiry found too early"
    assert not is_dated_after(outlived, 5_000)


def test_a_wrong_clock_is_distrusted_with_the_answer_that_makes_the_majority() -> None:
    cluster = FakeCluster(3)
    node = cluster.nodes["n3"]
    cluster.wall_offset_ms["n3"] = 400
    cluster.run(1.5)
    assert node.turn.state.clock_safe
    watch = node.quarantine.watch
    now = Instant(watch.next_round_s, round(watch.next_round_s * 1000 + watch.offset_ms))
    watch.max_skew_ms = 100
    for peer, sequence in watch.due_requests(now, ["n1", "n2"]):
        node.quarantine.handle_reply(peer, Clocked(sequence, now.wall_ms - 400), now)
    assert not node.turn.state.clock_safe


def test_a_clock_that_is_set_back_right_after_the_start_leaves_no_traces() -> None:
    cluster = FakeCluster(3)
    cluster.run(1.5)
    cluster.kill("n3")
    for name in ("n1", "n2"):
        cluster.cut_link("n3", name)
    cluster.wall_offset_ms["n3"] = HOUR_MS
    cluster.restart("n3")
    cluster.run(0.1)
    cluster.wall_offset_ms["n3"] = 0
    cluster.run(0.1)
    cluster.heal()
    cluster.run(5.0)
    assert cluster.ask("n3", set_message(b"key", b"value", level=Level.ALL))[0] == DONE
    assert not is_dated_after(cluster.record("n3", b"key"), cluster.instant("n1").wall_ms + 500)
