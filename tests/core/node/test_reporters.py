"""One owner reports each expiry, also while another one restarts and refills."""

import pytest

from dynacache.common.wire.messages import MUTED, SET, SUBSCRIBE
from dynacache.common.wire.requests import build
from dynacache.types import KeyChange
from tests.core.coordinator.push.watching import pending_events, watched
from tests.fake_cluster import FakeCluster


@pytest.mark.parametrize("skew_ms", [-200, 200])
def test_each_expiry_is_reported_once_through_a_planned_restart(skew_ms):
    cluster, numbers = watched(changes=int(KeyChange.EXPIRE))
    keys = [b"%03d" % number for number in range(200)]
    sets = [build(SET, key=key, payload_flags=0, payload=b"v", ttl_ms=500 + 100 * int(key)) for key in keys]
    cluster.ask_many("n1", [[SET, *each[2:]] for each in sets])
    cluster.stop("n2", 5.0)
    cluster.run(1.0)
    assert "n2" in cluster.stopped
    cluster.kill("n2")
    cluster.wall_offset_ms["n2"] = skew_ms
    cluster.restart("n2")
    cluster.run(2.0)
    numbers["n2"] = cluster.ask("n2", [SUBSCRIBE, b"", int(KeyChange.EXPIRE)])[2]
    cluster.run(19.0)
    events = sorted((key, name) for name, _, key in pending_events(cluster, numbers))
    assert [key for key, _ in events] == keys
    assert all(cluster.owners(key)[0] == name for key, name in events[-20:])


def test_nothing_is_announced_while_key_events_are_off():
    cluster = FakeCluster()
    cluster.kill("n2")
    cluster.restart("n2")
    cluster.run(2.0)
    assert not any(message[0] == MUTED for *_, message in cluster.seen)
