"""Links: connections and reachability."""

from dynacache.config import CoordinationConfig
from dynacache.core.runtime.links import Links


def _linked() -> Links:
    links = Links(CoordinationConfig(), suspect=[].append)
    links.connected("a", 1, bulk=False, now_s=0.0)
    links.connected("a", 2, bulk=True, now_s=0.0)
    links.connected("other", 50, bulk=False, now_s=0.0)
    return links


def test_a_peer_is_usable_while_its_request_connection_is_open() -> None:
    links = _linked()
    assert links.usable("a")
    assert not links.usable("nobody")
    links.disconnected(2, now_s=0.0)
    assert links.usable("a"), "bulk is not needed for requests"
    links.disconnected(1, now_s=0.0)
    assert not links.usable("a")
    assert links.disconnected(99, now_s=0.0) is None


def test_blocked_and_down_peers_are_not_asked() -> None:
    links = _linked()
    links.set_blocked(1, True)
    assert not links.usable("a")
    links.set_blocked(1, False)
    links.set_down("a", True)
    assert not links.usable("a")
    links.set_down("a", False)
    assert links.usable("a")


def test_the_epoch_grows_exactly_when_reachability_changes() -> None:
    links = _linked()
    before = links.epoch
    links.set_down("a", False)
    links.set_blocked(1, False)
    links.timed_out(links.by_node["a"])
    assert links.epoch == before
    links.set_down("a", True)
    assert links.epoch == before + 1


def test_a_new_connection_ends_a_silence() -> None:
    links = _linked()
    for _ in range(10):
        links.link("a").health.missed_round()
    links.timed_out(links.link("a"))
    assert not links.usable("a")
    links.connected("a", 3, bulk=False, now_s=0.1)
    assert links.usable("a")
