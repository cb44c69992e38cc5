"""A write above level one waits for the first reachable owner, unless that owner is slow or refuses it."""

import pytest

from dynacache.common.wire.messages import DELETE, DONE, FLAG_METADATA, FLAG_PREVIOUS, GET, MISS, SET
from dynacache.common.wire.metadata import META_TAGS
from dynacache.config import Config, StorageSettings
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def _set(value=b"value", level=Level.QUORUM, timeout_ms=2_000):
    return set_message(b"key", value, level=level, timeout_ms=timeout_ms)


def _settled(**given):
    cluster = FakeCluster(3, **given)
    cluster.run(2.0)
    return cluster, *cluster.owners(b"key")


def _last_reply(cluster):
    return cluster.replies.get(cluster.next_rid - 1, [[None]])[0][0]


@pytest.mark.parametrize("level", [Level.QUORUM, Level.STRICT_QUORUM])
def test_the_reply_waits_for_the_first_owner(level):
    cluster, first, second, _ = _settled()
    cluster.paused = {first}
    assert cluster.ask(second, _set(level=level), 0.3) is None
    cluster.paused = set()
    cluster.run(0.1)
    assert _last_reply(cluster) == DONE
    assert not cluster.nodes[second].links.link(first).missed_ms


def test_it_waits_for_no_other_owner_and_not_at_level_one():
    cluster, first, second, third = _settled()
    cluster.paused = {third}
    assert cluster.ask(second, _set(), 0.05)[0] == DONE
    cluster.paused = {first}
    assert cluster.ask(second, _set(level=Level.ONE), 0.0)[0] == DONE


@pytest.mark.parametrize(("timeout_ms", "within_s"), [(2_000, 0.55), (200, 0.1)])
def test_a_silent_first_owner_is_marked_as_lagging_and_the_write_succeeds(timeout_ms, within_s):
    cluster, first, second, _ = _settled()
    cluster.paused = {first}
    assert cluster.ask(second, _set(timeout_ms=timeout_ms), within_s)[0] == DONE
    assert cluster.nodes[second].links.link(first).missed_ms


def test_a_first_owner_that_refuses_is_marked_as_lagging():
    cluster, first, second, _ = _settled(config=Config(storage=StorageSettings(eviction="noeviction")))
    cluster.nodes[first].engine.store.set_limit(1)
    assert cluster.ask(second, _set(), 0.02)[0] == DONE
    assert cluster.nodes[first].cluster.is_lagging


def test_a_lost_connection_ends_the_wait():
    cluster, first, second, _ = _settled()
    cluster.paused = {first}
    assert cluster.ask(second, _set(), 0.05) is None
    cluster.cut_link(first, second)
    assert _last_reply(cluster) == DONE


@pytest.mark.parametrize("write", [_set(b"plain"), [DELETE, b"key"]])
def test_a_write_wins_over_one_that_the_first_owner_made_without_seeing_it(write):
    cluster, first, second, third = _settled()
    cluster.ask(first, _set(b"old"))
    cluster.paused = {first}
    assert cluster.ask(second, [*write], 0.02) is None
    cluster.ask(first, _set(b"computed from old", Level.ONE), 0.0)
    cluster.paused = set()
    cluster.run(0.2)
    assert cluster.replies[cluster.next_rid - 2][0][0] == DONE
    for name in (first, second, third):
        reply = cluster.ask(name, [GET, b"key", Level.ONE])
        assert reply.payload == b"plain" if write[0] == SET else reply[0] == MISS


@pytest.mark.parametrize("options", [[], [900], [900, FLAG_METADATA, 0, None, b"id", [b"tag"]]])
def test_a_write_is_seen_although_the_first_owner_changes_the_key_faster_than_a_round_trip(options):
    cluster, first, second, _ = _settled()
    for step in range(16):
        cluster.ask(first, [*_set(b"swapped"), 0, FLAG_PREVIOUS], 0.0005)
        if step == 3:
            rid = cluster.next_rid
            cluster.ask(second, [*_set(b"plain"), *options], 0.0)
        cluster.run(0.0005)
    cluster.run(0.2)
    ((reply,), others) = cluster.replies.pop(rid), cluster.replies.values()
    assert (reply[0], len(reply) > 3 and reply.metadata[META_TAGS]) == (DONE, len(options) > 1 and [b"tag"])
    assert sum("plain" in repr(each) for each in others) == 1


def test_a_write_that_the_first_owner_repeats_does_not_undo_the_next_one_of_its_connection():
    cluster, first, second, _ = _settled()
    for gap_s in (0.0, 0.001, 0.002, 0.003):
        cluster.ask(second, _set(b"earlier"), 0.0)
        cluster.now_s += 0.001
        cluster.ask(first, _set(b"rival"), gap_s)
        cluster.ask(second, _set(b"later"))
        assert cluster.ask(first, [GET, b"key", Level.ALL]).payload in (b"later", b"rival")


@pytest.mark.parametrize("write", [_set(b"plain"), [DELETE, b"key"]])
@pytest.mark.parametrize("gap_s", [None, 0.0005])
def test_the_next_request_of_a_connection_waits_for_a_write_that_the_first_owner_repeats(write, gap_s):
    cluster, first, second, _ = _settled()
    swap = [*_set(b"next"), 0, FLAG_PREVIOUS]
    cluster.ask(first, _set(b"old"))
    rid = cluster.next_rid + (1 if gap_s is None else 2)
    cluster.ask_many(second, [[*write], swap] if gap_s is None else [[*write]], 0.0)
    cluster.now_s += 0.001
    cluster.nodes[first].turn.clock.last += 1 << 20
    cluster.ask(first, _set(b"rival"), 0.0)
    if gap_s is not None:
        cluster.ask(second, swap, gap_s)
    cluster.run(0.2)
    assert ("plain" in repr(cluster.replies[rid])) == (write[0] == SET)
    assert "rival" not in repr(cluster.replies[rid])
    assert cluster.ask(first, [GET, b"key", Level.ALL]).payload == b"next"
    assert not cluster.nodes[second].key_order.sets
