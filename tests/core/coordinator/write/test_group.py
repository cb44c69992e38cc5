"""Groups of writes: acknowledgements, fallback nodes, hints, and errors by position."""

import attrs
import pytest

from dynacache.common.placement.table import MemberState
from dynacache.common.wire.messages import DELETE, DONE, ERROR, GET, MISS, VALUE, WRITE, WRITE_ACK
from dynacache.config import Config, HintConfig, StorageSettings
from dynacache.core.coordinator.write.group import BULK_BYTES
from dynacache.errors import NotEnoughReplicas, OutOfMemory, ReplicasFull, TimedOut, Unconfirmed
from dynacache.types import Level
from tests.core.node.direct.rig import without_direct_writes
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def _set(key: bytes, value: bytes, level: int = Level.QUORUM, timeout_ms: int = 1_000) -> list[object]:
    return set_message(key, value, level=level, timeout_ms=timeout_ms)


def _split(cluster: FakeCluster, key: bytes) -> tuple[list[str], list[str]]:
    owners = cluster.owners(key)
    return owners, sorted(set(cluster.nodes) - set(owners))


def test_a_write_reaches_all_owners_and_no_other_node() -> None:
    cluster = FakeCluster(5)
    owners, others = _split(cluster, b"key")
    assert cluster.ask(owners[0], _set(b"key", b"value"))[0] == DONE
    assert cluster.holders(b"key") == sorted(owners)
    assert all(cluster.nodes[name].hints.counts() == {} for name in others)


@pytest.mark.parametrize(("level", "acknowledgements"), [(Level.ONE, 0), (Level.QUORUM, 1), (Level.ALL, 2)])
def test_the_reply_waits_for_exactly_the_level(level: int, acknowledgements: int) -> None:
    cluster = FakeCluster(3)
    cluster.paused = {"n2", "n3"}
    reply = cluster.ask("n1", _set(b"key", b"value", level, 300), 0.1)
    assert (reply is not None) == (acknowledgements == 0)
    cluster.paused = {"n3"} if acknowledgements == 1 else set()
    cluster.run(0.15)
    assert [each[0] for each in cluster.replies[max(cluster.replies)]] == [DONE]


def test_a_batch_is_one_message_to_each_owner_and_one_acknowledgement() -> None:
    cluster = FakeCluster(3)
    cluster.seen.clear()
    replies = cluster.ask_many("n1", [_set(b"key %d" % index, b"value") for index in range(50)])
    assert all(reply[0] == DONE for reply in replies)
    kinds = [content[0] for *_, content in cluster.seen]
    assert kinds.count(WRITE) == 2
    assert kinds.count(WRITE_ACK) == 2


def _busy(size):
    """Return a cluster and keys whose first owner is n1, after a write to each has measured their replicas."""
    cluster = without_direct_writes(FakeCluster(size))
    cluster.run(2.0)
    keys = [key for key in (b"key %d" % number for number in range(200)) if cluster.owners(key)[0] == "n1"]
    cluster.ask_many("n1", [_set(key, b"value") for key in keys], 0.15)
    cluster.seen.clear()
    return cluster, keys


def _senders(cluster, kind):
    return [(source, target) for source, target, _, content in cluster.seen if content[0] == kind]


def test_each_peer_gets_one_message_whatever_the_sets_of_owners():
    cluster, keys = _busy(7)
    assert {reply[0] for reply in cluster.ask_many("n1", [_set(key, b"new") for key in keys], 0.003)} == {DONE}
    assert sorted(_senders(cluster, WRITE)) == [("n1", f"n{number}") for number in range(2, 8)]
    assert all(cluster.holders(key) == sorted(cluster.owners(key)) for key in keys)


def _pair(keys, level=Level.QUORUM):
    return [_set(key, b"new", level) for key in keys[:2]]


@pytest.mark.parametrize("slow", ["n2", "n3"])
def test_a_lone_write_is_answered_after_the_faster_replica(slow):
    cluster, keys = _busy(3)
    cluster.paused = {slow}
    assert cluster.ask("n1", _set(keys[0], b"new"), 0.003)[0] == DONE


@pytest.mark.parametrize(("level", "prompt"), [(Level.ONE, 0), (Level.QUORUM, 1)])
def test_an_acknowledgement_that_no_client_needs_comes_later(level, prompt):
    cluster, keys = _busy(3)
    cluster.ask_many("n1", [_set(key, b"measures", level) for key in keys], 0.003)
    cluster.run(0.15)
    cluster.seen.clear()
    for _ in range(3):
        assert [reply[0] for reply in cluster.ask_many("n1", _pair(keys, level), 0.003)] == [DONE, DONE]
    assert (len(_senders(cluster, WRITE)), len(_senders(cluster, WRITE_ACK))) == (6, 3 * prompt)
    cluster.run(0.11)
    assert len(_senders(cluster, WRITE_ACK)) == 6
    assert not cluster.nodes["n1"].in_flight.pending
    assert cluster.nodes["n1"].hints.counts() == {}


@pytest.mark.parametrize("trouble", ["paused", "cut", "unsafe"])
@pytest.mark.parametrize("name", ["n2", "n3"])
def test_the_other_replica_is_hurried_when_the_prompt_one_fails(name, trouble):
    cluster, keys = _busy(3)
    cluster.nodes[name].turn.state.clock_safe = trouble != "unsafe"
    cluster.paused = set() if trouble == "unsafe" else {name}
    cluster.ask_many("n1", _pair(keys), 0.0)
    if trouble == "cut":
        cluster.cut_link("n1", name)
    cluster.run(0.01)
    assert cluster.replies[cluster.next_rid - 1][0][0] == DONE


def test_a_delayed_acknowledgement_does_not_count_after_the_disk_has_failed():
    cluster, keys = _busy(3)
    cluster.ask_many("n1", _pair(keys), 0.003)
    for name in ("n2", "n3"):
        cluster.nodes[name].turn.state.disk_failed = True
    cluster.run(0.11)
    assert sum(cluster.nodes["n1"].hints.counts().values()) == 2


def test_a_fallback_accepts_a_write_for_an_unreachable_owner_and_hands_it_off() -> None:
    cluster = FakeCluster(5)
    owners, others = _split(cluster, b"key")
    away = owners[1]
    cluster.kill(away)
    assert cluster.ask(owners[0], _set(b"key", b"value"))[0] == DONE
    holding = [name for name in others if cluster.nodes[name].hints.counts() == {away: 1}]
    assert len(holding) == 1, "exactly one fallback node replaces each owner"
    assert cluster.nodes[owners[0]].hints.counts() == {}, "the coordinator keeps no second hint"
    cluster.restart(away)
    cluster.run(8)
    assert away in cluster.holders(b"key")
    assert cluster.nodes[holding[0]].hints.counts() == {}


def test_two_unreachable_owners_allow_a_sloppy_quorum_but_no_strict_one() -> None:
    cluster = FakeCluster(5)
    owners, _ = _split(cluster, b"key")
    for name in owners[1:]:
        cluster.kill(name)
    assert cluster.ask(owners[0], _set(b"key", b"value", Level.QUORUM))[0] == DONE
    reply = cluster.ask(owners[0], _set(b"key", b"other", Level.STRICT_QUORUM))
    assert reply[0] == ERROR
    assert reply.code == NotEnoughReplicas.code
    assert cluster.ask(owners[0], [GET, b"key", Level.ONE]).payload == b"value", "a definite refusal changes nothing"


def test_a_fallback_replaces_a_silent_owner_after_the_replica_timeout() -> None:
    cluster = FakeCluster(5)
    owners, _ = _split(cluster, b"key")
    cluster.paused = set(owners[1:])
    reply = cluster.ask(owners[0], _set(b"key", b"value", Level.QUORUM, 2_000), 0.9)
    assert reply is not None
    assert reply[0] == DONE


def test_a_fallback_replaces_a_lost_link_at_once() -> None:
    cluster = FakeCluster(5, delay_s=0.05)
    owners, _ = _split(cluster, b"key")
    cluster.ask(owners[0], _set(b"key", b"value"), 0.01)
    rid = max(cluster.replies, default=0)
    for name in owners[1:]:
        cluster.cut_link(owners[0], name)
    cluster.run(0.2)
    assert cluster.replies[max(cluster.replies)][0][0] == DONE
    assert max(cluster.replies) > rid


def test_a_write_that_misses_its_level_by_the_deadline_has_an_unknown_outcome() -> None:
    cluster = FakeCluster(3)
    cluster.paused = {"n2", "n3"}
    reply = cluster.ask("n1", _set(b"key", b"value", Level.QUORUM, 200), 0.3)
    assert reply[0] == ERROR
    assert reply.code == TimedOut.code
    assert TimedOut.definite is False
    assert cluster.holders(b"key") == ["n1"], "it is not rolled back"


@pytest.mark.parametrize("count", [1, 3])
def test_full_replicas_report_neither_a_timeout_nor_a_definite_failure(count: int) -> None:
    cluster = FakeCluster(3, Config(storage=StorageSettings(eviction="noeviction")))
    for name in ("n2", "n3"):
        cluster.nodes[name].engine.store.set_limit(1)
    replies = cluster.ask_many("n1", [_set(b"key %d" % number, b"value") for number in range(count)])
    for reply in replies:
        assert reply.code == ReplicasFull.code
        assert reply.text == (
            "out of memory: 1 of 2 replicas stored the write, which is not rolled back;"
            " not counted: n2: OutOfMemory, n3: OutOfMemory"
        )
    assert ReplicasFull.definite is False
    assert cluster.holders(b"key 0") == ["n1"]
    assert cluster.nodes["n1"].turn.counters.timeouts == 0


def test_full_replicas_take_deletes() -> None:
    cluster = FakeCluster(3, Config(storage=StorageSettings(eviction="noeviction")))
    assert cluster.ask("n1", _set(b"key", b"value", Level.ALL))[0] == DONE
    for node in cluster.nodes.values():
        node.engine.store.set_limit(1)
    assert cluster.ask("n2", _set(b"other", b"value")).code == OutOfMemory.code
    assert cluster.ask("n2", [DELETE, b"key", Level.ALL])[0] == DONE
    assert cluster.ask("n3", [GET, b"key", Level.ONE])[0] == MISS


def test_one_full_replica_of_three_matters_only_if_the_level_needs_it() -> None:
    cluster = FakeCluster(3, Config(storage=StorageSettings(eviction="noeviction")))
    cluster.nodes["n3"].engine.store.set_limit(1)
    assert cluster.ask("n1", _set(b"key", b"value"))[0] == DONE
    assert cluster.ask("n1", _set(b"key", b"value", Level.ALL)).code == ReplicasFull.code
    cluster.paused = {"n2"}
    assert cluster.ask("n1", _set(b"key", b"value", timeout_ms=200), 0.3).code == TimedOut.code, "n2 may have taken it"


def test_the_coordinator_keeps_hints_for_replicas_that_miss_the_deadline() -> None:
    cluster = FakeCluster(3)
    cluster.paused = {"n3"}
    assert cluster.ask("n1", _set(b"key", b"value", Level.QUORUM, 200), 0.3)[0] == DONE
    assert cluster.nodes["n1"].hints.counts() == {"n3": 1}
    cluster.paused = set()
    cluster.run(10)
    assert cluster.holders(b"key") == ["n1", "n2", "n3"]
    assert cluster.nodes["n1"].hints.counts() == {}


def test_a_hint_is_as_old_as_its_write() -> None:
    """A hint dated after a pause would outlive the delete or invalidation of its record."""
    cluster = FakeCluster(3)
    cluster.paused = {"n3"}
    began_ms = cluster.nodes["n1"].turn.now_ms
    assert cluster.ask("n1", _set(b"key", b"value", Level.QUORUM, 200), 0.3)[0] == DONE
    hint = cluster.nodes["n1"].hints.get("n3", b"key")
    assert hint is not None
    assert cluster.nodes["n1"].turn.now_ms >= began_ms + 200
    assert hint.stored_ms < began_ms + 100


def test_only_the_full_replica_reports_an_error() -> None:
    cluster = FakeCluster(3)
    full = cluster.nodes["n3"].engine
    full.store.set_limit(full.store.usage().total_bytes + 20_000)
    small = _set(b"small", b"value", Level.ALL, 200)
    big = _set(b"big", b"x" * 100_000, Level.ALL, 200)
    replies = cluster.ask_many("n1", [small, big], 0.3)
    assert replies[0][0] == DONE
    assert (replies[1][0], replies[1].code) == (ERROR, ReplicasFull.code)
    assert cluster.nodes["n1"].hints.counts() == {"n3": 1}, "only the refused key is hinted"
    assert cluster.holders(b"small") == ["n1", "n2", "n3"]


def test_large_values_travel_on_the_bulk_connection() -> None:
    cluster = FakeCluster(3)
    bulk = {cluster.nodes["n1"].links.by_node[name].bulk_connection for name in ("n2", "n3")}
    cluster.seen.clear()
    assert cluster.ask("n1", _set(b"key", b"x" * (BULK_BYTES + 1)))[0] == DONE
    assert {connection for *_, connection, content in cluster.seen if content[0] == WRITE} == bulk
    assert cluster.ask("n2", [GET, b"key", Level.ALL])[0] == VALUE


def test_a_write_to_a_stale_replica_is_neither_counted_nor_hinted() -> None:
    cluster = FakeCluster(3, repair=False)
    cluster.nodes["n3"].engine.stale.update(range(1024))
    assert cluster.ask("n1", _set(b"key", b"value"))[0] == DONE, "n1 and n2 make the quorum"
    assert cluster.holders(b"key") == ["n1", "n2", "n3"], "it is merged"
    cluster.nodes["n2"].engine.stale.update(range(1024))
    reply = cluster.ask("n1", _set(b"key", b"later", timeout_ms=200), 0.3)
    assert (reply[0], reply.code) == (ERROR, Unconfirmed.code)
    assert reply.text.endswith("not counted: n2: its replica is stale, n3: its replica is stale")
    assert cluster.nodes["n1"].hints.counts() == {}
    assert cluster.ask("n1", _set(b"key", b"one", Level.ONE))[0] == DONE


def test_a_batch_of_which_one_key_is_stale_elsewhere() -> None:
    cluster = FakeCluster(3, repair=False)
    for name in ("n2", "n3"):
        cluster.nodes[name].engine.stale.add(cluster.partition(b"stale"))
    replies = cluster.ask_many("n1", [_set(b"stale", b"v", timeout_ms=200), _set(b"whole", b"v", timeout_ms=200)], 0.3)
    assert (replies[0][0], replies[0].code) == (ERROR, Unconfirmed.code)
    assert replies[1][0] == DONE


def test_a_stale_coordinator_does_not_count_itself() -> None:
    cluster = FakeCluster(3, repair=False)
    cluster.nodes["n1"].engine.stale.update(range(1024))
    assert cluster.ask("n1", _set(b"key", b"value"))[0] == DONE, "n2 and n3 make the quorum"
    cluster.cut_link("n1", "n3")
    reply = cluster.ask("n1", _set(b"key", b"later"))
    assert reply.code == NotEnoughReplicas.code
    assert cluster.ask("n2", [GET, b"key", Level.ONE]).payload == b"value", "nothing was changed"


def test_a_warming_replica_counts() -> None:
    cluster = FakeCluster(3, repair=False)
    cluster.kill("n3")
    cluster.restart("n3")
    cluster.run(0.1)
    assert cluster.ask("n1", _set(b"key", b"value", Level.ALL))[0] == DONE


def test_a_fallback_replaces_a_node_with_an_unsafe_clock() -> None:
    cluster = FakeCluster(5)
    owners, _ = _split(cluster, b"key")
    for name in owners[1:]:
        cluster.nodes[name].turn.state.clock_safe = False
    assert cluster.ask(owners[0], _set(b"key", b"value", timeout_ms=300), 0.05)[0] == DONE


def test_a_write_restarts_when_the_owners_change() -> None:
    """Acknowledged under two member tables it might have a quorum in neither."""
    cluster = FakeCluster(4, repair=False)
    cluster.join("n5")
    cluster.run(0.2)
    keys = [b"key %d" % number for number in range(60)]
    coordinator = {key: cluster.owners(key)[0] for key in keys}
    mine = [key for key in keys if coordinator[key] == "n1"]
    cluster.set_state("n5", MemberState.JOINING, known_to=("n2", "n3", "n4", "n5"))
    assert not cluster.nodes["n1"].members.placement.in_transition
    replies = cluster.ask_many("n1", [_set(key, b"value", Level.ALL) for key in mine])
    assert {reply[0] for reply in replies} == {DONE}
    placement = cluster.nodes["n1"].members.placement
    gained = [key for key in mine if "n5" in placement.write_owners(cluster.partition(key))]
    assert gained, "some key has a new owner"
    for key in mine:
        assert sorted(cluster.holders(key)) == sorted(placement.write_owners(cluster.partition(key)))
    assert all(len(cluster.replies[rid]) == 1 for rid in cluster.replies), "each is answered once"


def test_while_owners_change_every_set_needs_its_quorum() -> None:
    cluster = FakeCluster(4, repair=False)
    cluster.join("n5")
    cluster.run(0.2)
    cluster.set_state("n5", MemberState.JOINING)
    placement = cluster.nodes["n1"].members.placement
    key = next(
        key for key in (b"key %d" % n for n in range(200)) if len(placement.write_sets(cluster.partition(key))) > 1
    )
    partition = cluster.partition(key)
    read, new = placement.owners(partition), placement.new(partition)
    both = [name for name in read if name in new]
    cluster.paused = {both[1], "n5"}
    reply = cluster.ask(both[0], _set(key, b"value", Level.STRICT_QUORUM, 300), 0.4)
    assert (reply[0], reply.code) == (ERROR, TimedOut.code), "two of Read, but one of New"
    cluster.paused = {both[1]}
    cluster.run(2.0)
    assert cluster.ask(both[0], _set(key, b"other", Level.STRICT_QUORUM, 300), 0.4)[0] == DONE


def test_where_no_hint_has_room_the_partition_is_repaired_first() -> None:
    hints = HintConfig(target_limit_count=1)
    cluster = FakeCluster(5, attrs.evolve(Config(), hints=hints), repair=False)
    keys = [b"key %d" % number for number in range(200)]
    owners = cluster.owners(keys[0])
    same = [key for key in keys if sorted(cluster.owners(key)) == sorted(owners)][:4]
    assert len(same) == 4
    cluster.kill(owners[1])
    coordinator = cluster.nodes[owners[0]]
    for key in same:
        assert cluster.ask(owners[0], _set(key, b"value", timeout_ms=200), 0.4)[0] == DONE, "owners alone suffice"
    held = sum(sum(node.hints.counts().values()) for node in cluster.nodes.values())
    dirty = {cluster.partition(key) for key in same} & set(coordinator.engine.dirty)
    assert held + len(dirty) >= len(same), "a partition without hints for the absent owner is repaired first"
    assert dirty
    assert coordinator.counters.hints_refused >= len(dirty)
