"""The deletes of a WRITE_MANY read no more than single ones, and keep their place among their connection's requests."""

import pytest

from dynacache.common.wire.messages import DONE, GET, INCREMENT, MISS, READ, RESULT, SET, VALUE, WRITE_MANY
from dynacache.types import Level
from tests.core.node.direct.rig import DirectCluster

KEY = b"k"


def delete_many(level=0, operation_id=b"id"):
    return [WRITE_MANY, [KEY], None, int(level), 0, 0, operation_id, None]


@pytest.mark.parametrize("level", [Level.QUORUM, Level.ALL])
@pytest.mark.parametrize("place", [0, 1])
@pytest.mark.parametrize("exists", [True, False])
@pytest.mark.parametrize("is_direct", [True, False])
def test_it_does_not_erase_a_later_set(level, place, exists, is_direct):
    cluster = DirectCluster(repair=False, is_direct=is_direct)
    name = cluster.owners(KEY)[place]
    if exists:
        cluster.ask(name, [SET, KEY, 1, b"old"])
    cluster.replies.clear()
    cluster.ask(name, delete_many(level), 0.0)
    cluster.ask(name, [SET, KEY, 1, b"new", 0, 0, 0, 0, 0, None, None])
    assert {reply[0]: reply[2] for (reply,) in cluster.replies.values()} == {RESULT: [], DONE: True}
    for each in cluster.nodes:
        kind, *_, payload = cluster.ask(each, [GET, KEY])
        assert (kind, payload) == (VALUE, b"new")
    assert not cluster.nodes[name].key_order.waiting()


@pytest.mark.parametrize("place", [0, 1])
@pytest.mark.parametrize("is_set_again", [True, False])
@pytest.mark.parametrize(
    "earlier",
    [[GET, KEY, int(Level.ALL)], [INCREMENT, KEY, 1], [SET, KEY, 1, b"old"], delete_many(Level.ALL, b"first")],
)
def test_it_waits_for_earlier_requests_because_a_retry_would_come_too_late(earlier, is_set_again, place):
    cluster = DirectCluster(repair=False)
    name = cluster.owners(KEY)[place]
    later = [[WRITE_MANY, [KEY], [1, b"new"], 0, 0, 0, b"last", None]] * is_set_again
    _, *replies, read = cluster.ask_many(name, [earlier, delete_many(), *later, [GET, KEY, int(Level.ALL)]])
    assert all((kind, failed) == (RESULT, []) for kind, _, failed in replies)
    assert read[-1] == b"new" if is_set_again else read[0] == MISS
    assert not cluster.nodes[name].key_order.waiting()


def test_a_key_that_is_held_needs_no_read():
    cluster = DirectCluster(repair=False, is_direct=False)
    name = cluster.owners(KEY)[0]
    cluster.ask(name, [SET, KEY, 1, b"old"])
    assert cluster.ask(name, delete_many())[0] == RESULT
    assert READ not in [message[0] for *_, message in cluster.seen]
