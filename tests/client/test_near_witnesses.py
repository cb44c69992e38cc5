"""Which reports drop an entry of a near cache, whether it is held already or still being read."""

import contextlib

import pytest

from dynacache.client import near_prefixes
from dynacache.client.near import Heartbeat, NearCache, NearStore
from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.common.interests import EventsLost
from dynacache.common.wire.change_codes import EVERYTHING, key_code, prefix_code, tag_code
from dynacache.common.wire.messages import VALUE
from dynacache.common.wire.metadata import META_NEAR_GRANT

KEY = b"user:7"
WITNESSES = ["a", "b"]


@pytest.fixture
def store():
    store = NearStore(NearCache(1.0), lambda: 0.0, contextlib.nullcontext())
    store.take(Heartbeat("a", 0.0, ()))
    return store


@contextlib.contextmanager
def reading(store, key=KEY):
    call = Requests(Options(), bytes(8), near_store=store).get(key)
    fill = store.begin([call])
    yield
    call.reply = [VALUE, 1, 0, b"value", {META_NEAR_GRANT: [WITNESSES, 0, 0, [b"tag"]]}]
    store.end(fill)


def fill(store, key=KEY):
    with reading(store, key):
        pass


def reporting(*codes):
    return lambda node: Heartbeat(node, 0.0, codes)


@pytest.mark.parametrize("is_in_flight", [False, True])
@pytest.mark.parametrize(
    ("report", "dropping"),
    [
        pytest.param(reporting(key_code(KEY)), "ab", id="key"),
        pytest.param(reporting(tag_code(b"", b"tag")), "ab", id="tag"),
        pytest.param(lambda node: EventsLost(node, None), "ab", id="loss"),
        pytest.param(reporting(key_code(b"other"), prefix_code(b"user:")), "abc", id="prefix"),
        pytest.param(reporting(prefix_code(KEY)), "abc", id="the whole key as a prefix"),
        pytest.param(reporting(EVERYTHING), "abc", id="everything"),
        pytest.param(reporting(key_code(b"user:8"), prefix_code(b"cart:"), prefix_code(b"user:70")), "", id="others"),
    ],
)
@pytest.mark.parametrize("node", "abc")
def test_a_report(store, node, report, dropping, is_in_flight):
    if is_in_flight:
        with reading(store):
            store.take(report(node))
    else:
        fill(store)
        store.take(report(node))
    assert (store.find(KEY) is None) == (node in dropping)


def test_an_entry_needs_the_heartbeats_of_all_its_witnesses(store):
    fill(store)
    store.clock = lambda: 5.0
    for node, is_served in (("c", False), ("b", False), ("a", True)):
        store.take(Heartbeat(node, 4.5, ()))
        assert (store.find(KEY) is not None) == is_served


def test_a_prefix_spares_what_is_read_after_it_until_it_is_invalidated_again(store):
    store.drop([prefix_code(b"user:")])
    fill(store)
    store.drop([prefix_code(b"cart:")])
    assert store.find(KEY)
    store.drop([prefix_code(b"user:")])
    assert not store.find(KEY)
    assert (store.statistics().invalidations, store.statistics().size_bytes) == (1, 0)


def test_a_prefix_is_applied_to_entries_and_reads_before_it_is_forgotten(store, monkeypatch):
    monkeypatch.setattr(near_prefixes, "LIMIT_COUNT", 10)
    fill(store)
    fill(store, b"cart:7")
    with reading(store, b"user:8"):
        store.drop([prefix_code(b"user:")])
        for number in range(25):
            store.drop([prefix_code(b"%05d" % number)])
    assert len(store._prefixes._last_by_code) <= 10
    assert [key for key in (KEY, b"user:8", b"cart:7") if store.find(key)] == [b"cart:7"]


@pytest.mark.parametrize(
    ("jumps_s", "is_kept"), [([0.01], True), ([3600], False), ([-3600], True), ([-3600, 60], False)]
)
def test_entries_do_not_outlast_a_suspension_that_only_the_wall_clock_shows(jumps_s, is_kept):
    wall_s = 1e9
    store = NearStore(NearCache(1.0), lambda: 0.0, contextlib.nullcontext(), lambda: wall_s)
    store.take(Heartbeat("a", 0.0, ()))
    fill(store)
    for jump_s in jumps_s:
        wall_s += jump_s
        store.take(Heartbeat("a", 0.0, ()))
    assert (store.find(KEY) is not None) == is_kept
    fill(store)
    assert store.find(KEY) is not None
