"""An expiry date stays the same, however long its command waits."""

import pytest

from dynacache.common.wire.dates import as_date
from dynacache.common.wire.messages import ERROR, FLAG_METADATA, GET
from dynacache.common.wire.metadata import META_EXPIRE_MS
from tests.core.coordinator.ttl_requests import KEY, add, increment, touch
from tests.core.node.layouts import configure
from tests.core.redis.local import Local
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def run_delayed(commands, ahead_ms):
    """Run commands whose every step waits. Return the date that they were given, and PEXPIRETIME's reply."""
    local = Local()
    session = local.open()
    date_ms = local.wall_ms() + ahead_ms
    local.send(session, *commands.format(date_ms).split("; "))
    for _ in range(8):
        local.turn(0.3)
    local.settle(session)
    return date_ms, int(local.ask(local.open(), "PEXPIRETIME k")[1:])


@pytest.mark.parametrize(
    "commands",
    [
        "SET k 1 PXAT {}",
        "SET k 1 NX PXAT {}",
        "SET k 1; PEXPIREAT k {}",
        "SET k 1; PEXPIREAT k {} NX",
        "SET k 1; GETEX k PXAT {}",
        "INCR k; PEXPIREAT k {}",
        "HSET k a 1; PEXPIREAT k {}",
        "SET k text; INCR k; PEXPIREAT k {}",
        "MULTI; SET k 1; PEXPIREAT k {}; EXEC",
        "SET k 1 PXAT {}; SET k 2 KEEPTTL",
        "SET other 1 PXAT {}; RENAME other k",
        "SADD other a; PEXPIREAT other {}; COPY other k",
    ],
)
def test_a_date_stays_a_date(commands):
    date_ms, found_ms = run_delayed(commands, 60_000)
    assert found_ms == date_ms


def test_a_date_that_passes_in_the_queue_ends_the_key():
    _, found_ms = run_delayed("SET k 1 PXAT {}", 100)
    assert found_ms == -2


@pytest.mark.parametrize("write", [add, increment, touch, lambda ttl_ms: set_message(KEY, b"1", ttl_ms=ttl_ms)])
def test_a_forwarded_date_is_exact_and_limited_by_the_maximum_ttl(write):
    cluster = FakeCluster(4)
    configure(cluster, "", maximum_ttl_ms=100_000)
    (outsider,) = set(cluster.nodes) - set(cluster.owners(KEY))
    if write is touch:
        cluster.ask(outsider, increment())

    def expiry_after(date_ms):
        assert cluster.ask(outsider, write(as_date(date_ms)))[0] != ERROR
        return cluster.ask(outsider, [GET, KEY, 0, 0, FLAG_METADATA])[-1][META_EXPIRE_MS]

    now_ms = cluster.instant(outsider).wall_ms
    assert expiry_after(now_ms + 50_000) == now_ms + 50_000
    assert expiry_after(now_ms + 500_000) == pytest.approx(now_ms + 100_000, abs=1_000)
