"""With local reads, a write waits for every healthy owner, unless that owner is slow or refuses it."""

import attrs
import pytest

from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.common.wire.marker_names import TAG
from dynacache.common.wire.messages import DONE, ERROR, INVALIDATE
from dynacache.config import StorageSettings
from tests.core.node.read_cases import without_id
from tests.local_reads import LOCAL, last_reply, zoned

REQUESTS = Requests(Options(), b"c" * 8)
WRITES = {
    "set": lambda **options: REQUESTS.set("key", "new", **options),
    "delete": lambda **options: REQUESTS.delete("key", **options),
    "increment": lambda **options: REQUESTS.increment("counter", **options),
    "replace": lambda **options: REQUESTS.replace("key", "new", **options),
}


def _filled(**given):
    cluster = zoned(**given)
    for call in (REQUESTS.set("key", "old"), REQUESTS.increment("counter")):
        cluster.ask("n1", without_id(call))
    return cluster


@pytest.mark.parametrize("is_direct", [True, False])
@pytest.mark.parametrize("level", ["one", "quorum"])
@pytest.mark.parametrize("write", WRITES)
def test_the_reply_waits_for_the_last_owner(write, level, is_direct):
    cluster = _filled(is_direct=is_direct)
    call = WRITES[write](level=level)
    first, _, third = cluster.owners(call.key)
    cluster.block(first, third)
    assert cluster.ask(first, without_id(call), 0.1) is None
    cluster.heal()
    cluster.run(0.01)
    assert last_reply(cluster)[0] != ERROR
    assert not cluster.nodes[first].links.link(third).missed_ms


@pytest.mark.parametrize("write", ["set", "increment"])
@pytest.mark.parametrize(("timeout_ms", "within_s"), [(2_000, 0.55), (1_000, 0.55), (200, 0.1)])
def test_a_silent_owner_is_marked_as_lagging_and_the_write_succeeds(write, timeout_ms, within_s):
    cluster = _filled()
    call = WRITES[write]()
    call.message[call.timeout_position] = timeout_ms
    first, _, third = cluster.owners(call.key)
    cluster.paused = {third}
    assert cluster.ask(first, without_id(call), within_s)[0] != ERROR
    assert cluster.nodes[first].links.link(third).missed_ms


def test_a_refusal_marks_that_owner_and_the_write_still_waits_for_the_other():
    cluster = zoned(config=attrs.evolve(LOCAL, storage=StorageSettings(eviction="noeviction")))
    first, second, third = cluster.owners(b"key")
    cluster.nodes[second].engine.store.set_limit(1)
    cluster.block(first, third)
    assert cluster.ask(first, without_id(WRITES["set"](level="one")), 0.1) is None
    assert cluster.nodes[second].cluster.is_lagging
    cluster.heal()
    cluster.run(0.01)
    assert last_reply(cluster)[0] == DONE


def test_a_dead_owner_delays_no_write():
    cluster = zoned()
    first, _, third = cluster.owners(b"key")
    cluster.kill(third)
    assert cluster.ask(first, without_id(WRITES["set"]()), 0.01)[0] == DONE


def test_plain_writes_keep_their_direct_path():
    cluster = _filled()
    call = WRITES["set"]()
    call.message[call.timeout_position] = 1_000  # the first attempt of a client
    counters = cluster.nodes[cluster.owners(b"key")[0]].counters
    before = counters.direct_sets
    assert cluster.ask(cluster.owners(b"key")[0], without_id(call))[0] == DONE
    assert counters.direct_sets == before + 1


@pytest.mark.parametrize("is_silent", [False, True])
def test_an_invalidation_waits_in_the_same_way(is_silent):
    cluster = zoned()
    cluster.block("n1", "n3")
    assert cluster.ask("n1", [INVALIDATE, TAG, b"", b"tag"], 0.4) is None
    if not is_silent:
        cluster.heal()
    cluster.run(0.3)
    assert last_reply(cluster)[0] == DONE
    assert bool(cluster.nodes["n1"].links.link("n3").missed_ms) == is_silent


def test_an_invalidation_with_a_short_timeout_waits_only_once_for_a_stalled_node():
    cluster = zoned()
    cluster.paused.add("n3")
    assert cluster.ask("n1", [INVALIDATE, TAG, b"", b"tag", 0, 125], 0.12)[0] == DONE
    assert cluster.nodes["n1"].links.link("n3").missed_ms


def test_an_owner_learns_of_a_missed_write_although_its_links_have_a_backlog():
    cluster = _filled()
    cluster.hold_streams("n1", "n3")
    assert cluster.ask("n1", without_id(REQUESTS.set("key", "new")), 0.7)[0] == DONE
    assert cluster.nodes["n3"].cluster.is_lagging
