"""Writes just before an invalidation and just after it."""

from random import Random

import msgpack
import pytest

from dynacache.common.wire.marker_names import TAG
from dynacache.common.wire.messages import (
    COMMAND,
    DONE,
    FLAG_APPEND,
    FLAG_METADATA,
    GET,
    INCREMENT,
    INVALIDATE,
    MISS,
    REPORTED,
    VALUE,
)
from dynacache.common.wire.metadata import META_FILL_TOKEN
from dynacache.types import Level, WriteCondition
from tests.core.coordinator.removals import REMOVALS, get, put
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_earlier_writes_are_invalidated_and_later_ones_stay_despite_clock_skew(seed: int) -> None:
    random, names = Random(seed), ("n1", "n2", "n3")
    cluster = FakeCluster(3)
    cluster.wall_offset_ms = {name: random.choice([0, 90, 240, 480]) for name in names}
    cluster.run(0.2)
    for _ in range(12):
        before, author, after = random.choices(names, k=3)
        end = REMOVALS[random.choice(["tag", "pattern", "flush"])]
        assert put(cluster, before, b"before", b"t", level=Level.ONE)[0] == DONE
        missed = cluster.ask(before, [GET, b"none", Level.QUORUM, 0, FLAG_METADATA], 0.01)
        assert cluster.ask(author, list(end), 0.01)[0] == DONE
        assert get(cluster, before) is None
        late = set_message(b"none", b"stale", tags=[b"t"], fill=missed[3][META_FILL_TOKEN])
        if end is not REMOVALS["pattern"]:
            assert cluster.ask(after, late, 0.01)[2] is False
        assert put(cluster, after, b"after", b"t")[0] == DONE
        assert get(cluster, author) == b"after"
        cluster.run(random.choice([0.0, 0.05, 0.3]))


def test_after_a_flush_one_caller_gets_the_lock_and_no_count_is_lost() -> None:
    cluster = FakeCluster(3)
    assert cluster.ask("n1", list(REMOVALS["flush"]), 0.01)[0] == DONE
    assert [put(cluster, "n1", b"", condition=WriteCondition.IF_ABSENT).applied for _ in range(2)] == [True, False]
    assert [cluster.ask("n2", [INCREMENT, b"c", 1]).value for _ in range(2)] == [1, 2]
    missed = cluster.ask("n3", [GET, b"loaded", Level.QUORUM, 0, FLAG_METADATA])
    fill = set_message(b"loaded", b"fresh", fill=missed.metadata[META_FILL_TOKEN])
    assert cluster.ask("n1", fill).applied is True


@pytest.mark.parametrize("was_ahead_ms", [0, 300])
def test_counters_created_in_the_millisecond_of_a_flush_keep_counting(was_ahead_ms: int) -> None:
    cluster = FakeCluster(1)
    cluster.wall_offset_ms["n1"] = was_ahead_ms
    cluster.run(0.2)
    cluster.wall_offset_ms["n1"] = 0  # hybrid time does not advance until the wall clock has caught up
    for number in range(20):
        assert cluster.ask("n1", list(REMOVALS["flush"]), 0.0)[0] == DONE
        assert [cluster.ask("n1", [INCREMENT, b"c%d" % number, 1], 0.0007).value for _ in range(4)] == [1, 2, 3, 4]


AWAY = {
    "dead": lambda cluster: cluster.kill("n3"),
    "paused": lambda cluster: cluster.paused.add("n3"),
    "stopped": lambda cluster: (cluster.stop("n3", 1.0), cluster.run(1.5), cluster.kill("n3")),
    "isolated": lambda cluster: [cluster.cut_link("n3", other) for other in ("n1", "n2")],
}
INVALIDATIONS = {**REMOVALS, "drop": [COMMAND, "namespace_drop", {"name": ""}]}


def acknowledged(cluster: FakeCluster, name: str, kind: str) -> None:
    """Invalidate, and return in the millisecond of the reply."""
    rid = cluster.next_rid
    cluster.ask(name, list(INVALIDATIONS[kind]), 0.0)
    while rid not in cluster.replies:
        cluster.run(0.0005)
    assert cluster.replies[rid][0][0] in (DONE, REPORTED)


@pytest.mark.slow
@pytest.mark.parametrize("away", AWAY)
@pytest.mark.parametrize("kind", ["tag", "pattern", "flush", "drop"])
def test_writes_after_an_invalidation_are_stored_while_a_member_is_unreachable(kind: str, away: str) -> None:
    cluster = FakeCluster(3)
    cluster.wall_offset_ms = {"n1": 200, "n3": 100}
    cluster.run(3.0)
    AWAY[away](cluster)
    for author, writer in (("n1", "n1"), ("n1", "n2"), ("n2", "n1")):
        assert put(cluster, writer, b"before", b"t", level=Level.QUORUM)[0] == DONE
        acknowledged(cluster, author, kind)
        assert put(cluster, writer, b"after", b"t", level=Level.QUORUM)[0] == DONE
        assert get(cluster, author) == b"after"
        acknowledged(cluster, author, kind)
        assert get(cluster, writer) is None


@pytest.mark.slow
@pytest.mark.parametrize("offset_ms", [-480, -20, 0, 20, 480])
@pytest.mark.parametrize("kind", ["tag", "pattern", "flush", "drop"])
def test_writes_of_an_isolated_node_are_ordered_against_an_invalidation_despite_clock_skew(
    kind: str, offset_ms: int
) -> None:
    cluster = FakeCluster(3)
    cluster.wall_offset_ms["n3"] = offset_ms
    cluster.run(3.0)
    AWAY["isolated"](cluster)
    cluster.run(1.0)

    def write(key: bytes) -> None:
        assert cluster.ask("n3", set_message(key, b"v", level=Level.ONE, tags=[b"t"]), 0.0)[0] == DONE

    write(b"k-before")
    acknowledged(cluster, "n1", kind)
    write(b"k-after")
    cluster.heal()
    cluster.run(15.0)
    for name in cluster.nodes:
        assert [cluster.ask(name, [GET, key, Level.ALL])[0] for key in (b"k-before", b"k-after")] == [MISS, VALUE]


def test_with_synchronised_clocks_a_dead_member_costs_milliseconds() -> None:
    cluster = FakeCluster(3)
    cluster.kill("n3")
    began_s = cluster.now_s
    acknowledged(cluster, "n1", "tag")
    assert cluster.now_s - began_s < 0.02  # virtual time


@pytest.mark.parametrize("kind", ["tag", "pattern", "flush"])
@pytest.mark.parametrize("lead_ms", range(6))
def test_an_append_that_races_an_invalidation_does_not_keep_the_old_text(kind: str, lead_ms: int) -> None:
    cluster = FakeCluster(3, pinned=True)
    cluster.wall_offset_ms["n2"] = 100
    assert put(cluster, "n1", b"old", b"t")[0] == DONE
    cluster.run(1.0)
    cluster.ask("n2", set_message(b"k", b"+new", flags=FLAG_APPEND), 0.0)
    cluster.run(lead_ms / 2000)
    acknowledged(cluster, "n1", kind)
    cluster.run(0.1)
    assert get(cluster, "n3") in (None, b"+new")


def test_an_append_at_a_node_that_has_not_received_an_invalidation_is_invalidated_too() -> None:
    cluster = FakeCluster(3, pinned=True)
    assert put(cluster, "n1", b"old", b"t")[0] == DONE
    AWAY["isolated"](cluster)
    assert cluster.ask("n3", [INVALIDATE, TAG, b"", b"t", Level.ONE])[0] == DONE
    assert cluster.ask("n1", set_message(b"k", b"+new", flags=FLAG_APPEND)).value == len(b"old+new")
    cluster.heal()
    cluster.run(5.0)
    assert [get(cluster, name) for name in cluster.nodes] == [None] * 3


def test_a_counter_that_gains_a_tag_is_not_invalidated_by_an_earlier_invalidation_of_it() -> None:
    cluster = FakeCluster(3, pinned=True)
    AWAY["isolated"](cluster)
    assert cluster.ask("n3", [INCREMENT, b"k", 5, Level.ONE]).value == 5
    acknowledged(cluster, "n1", "tag")
    assert cluster.ask("n1", set_message(b"k", msgpack.packb(100), payload_flags=0, tags=[b"t"]))[0] == DONE
    cluster.heal()
    cluster.run(15.0)
    assert [cluster.ask("n3", [INCREMENT, b"k", 1, Level.QUORUM]).value for _ in range(2)] == [106, 107]
    acknowledged(cluster, "n1", "tag")
    assert cluster.ask("n3", [INCREMENT, b"k", 1, Level.QUORUM]).value == 1


def test_a_returning_node_does_not_answer_alone_before_it_has_pulled_all_invalidations(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("dynacache.core.node.catalogue.sync.PAGE_LIMIT_BYTES", 1)
    cluster = FakeCluster(3)
    assert put(cluster, "n1", b"v", b"t")[0] == DONE
    AWAY["isolated"](cluster)
    cluster.ask_many("n1", [[INVALIDATE, TAG, b"", b"other%d" % number] for number in range(30)])
    acknowledged(cluster, "n1", "tag")
    cluster.heal()
    cluster.run(0.01)
    assert get(cluster, "n3", Level.ONE) is None
