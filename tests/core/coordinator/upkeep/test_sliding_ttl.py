"""A read renews a sliding TTL coarsely and in the background, and never revives a removed value."""

import pytest

from dynacache.common.namespaces.settings import NEVER_MS
from dynacache.common.versioning.layout import HEADER
from dynacache.common.wire.messages import (
    COMMAND,
    DELETE,
    DONE,
    ERROR,
    FLAG_METADATA,
    FLAG_NO_PAYLOAD,
    GET,
    MISS,
    PAYLOAD_COMPRESSED,
    PAYLOAD_RAW,
    PAYLOAD_SLIDING,
    REPORTED,
    TOUCH,
    VALUE,
)
from dynacache.core.coordinator.upkeep.sliding_ttl import RENEWALS_LIMIT, RETRY_AFTER_S, sliding_ttl_of
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

TTL_MS = 8_000
KEY = b"session"


def owner(cluster: FakeCluster) -> str:
    return cluster.holders(KEY)[0]


def set_sliding(cluster: FakeCluster, value: bytes = b"v", ttl_ms: int = TTL_MS, flags: int = PAYLOAD_RAW) -> None:
    reply = cluster.ask(
        "n1", set_message(KEY, value, payload_flags=flags | PAYLOAD_SLIDING, level=Level.ALL, ttl_ms=ttl_ms)
    )
    assert reply[0] == DONE


def settings_of_default(cluster: FakeCluster, **options: object) -> None:
    for node in cluster.nodes.values():
        namespaces = node.namespaces
        namespaces.catalogue.merge(*namespaces.change("", options, None, node.turn.clock.last))


def get(cluster: FakeCluster, level: int = Level.ONE, flags: int = 0) -> list[object]:
    reply: list[object] = cluster.ask(owner(cluster) if cluster.holders(KEY) else "n1", [GET, KEY, level, 0, flags])
    return reply


def expiry_times_ms(cluster: FakeCluster) -> set[int]:
    records = [cluster.record(name, KEY) for name in cluster.nodes]
    return {HEADER.unpack_from(record)[6] for record in records if record is not None}


def slid(cluster: FakeCluster) -> int:
    return sum(node.counters.slid for node in cluster.nodes.values())


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM, Level.ALL])
@pytest.mark.parametrize("flags", [0, FLAG_METADATA])
def test_a_read_renews_the_ttl_at_every_owner(level: int, flags: int) -> None:
    cluster = FakeCluster(3)
    set_sliding(cluster)
    for _ in range(6):
        cluster.run(5)
        assert get(cluster, level, flags)[:4] == [VALUE, cluster.next_rid - 1, PAYLOAD_RAW, b"v"]
        assert len(expiry_times_ms(cluster)) == 1
    assert slid(cluster) == 6
    cluster.run(TTL_MS / 1000 + 1)
    assert get(cluster, level)[0] == MISS


def test_an_unread_value_expires() -> None:
    cluster = FakeCluster(3)
    set_sliding(cluster)
    cluster.run(TTL_MS / 1000 + 1)
    assert get(cluster)[0] == MISS


def test_reads_within_an_eighth_of_the_ttl_renew_nothing() -> None:
    cluster = FakeCluster(3)
    set_sliding(cluster)
    before = expiry_times_ms(cluster)
    for _ in range(4):
        get(cluster)
    assert slid(cluster) == 0
    assert expiry_times_ms(cluster) == before
    for _ in range(100):
        get(cluster)  # twenty seconds of reads, fifty per TTL
    assert 15 <= slid(cluster) <= 21


def test_many_reads_in_one_turn_renew_once() -> None:
    cluster = FakeCluster(3)
    set_sliding(cluster)
    cluster.run(4)
    cluster.ask_many(owner(cluster), [[GET, KEY, Level.ONE] for _ in range(50)])
    assert slid(cluster) == 1


def test_looking_at_a_value_without_reading_it_renews_nothing() -> None:
    cluster = FakeCluster(3)
    set_sliding(cluster)
    cluster.run(4)
    get(cluster, Level.QUORUM, FLAG_METADATA | FLAG_NO_PAYLOAD)
    assert slid(cluster) == 0


@pytest.mark.parametrize("ttl_ms", [0, NEVER_MS])
@pytest.mark.parametrize("condition", [0, 1])
def test_sliding_without_a_ttl_is_refused(ttl_ms: int, condition: int) -> None:
    cluster = FakeCluster(3)
    reply = cluster.ask(
        "n1",
        set_message(
            KEY, b"v", payload_flags=PAYLOAD_RAW | PAYLOAD_SLIDING, level=Level.ALL, ttl_ms=ttl_ms, condition=condition
        ),
    )
    assert reply[0] == ERROR
    assert "sliding value needs a TTL" in str(reply)
    assert cluster.holders(KEY) == []


def test_a_sliding_write_uses_the_namespaces_default_ttl() -> None:
    cluster = FakeCluster(3)
    settings_of_default(cluster, default_ttl_ms=TTL_MS)
    set_sliding(cluster, ttl_ms=0)
    cluster.run(5)
    get(cluster)
    assert slid(cluster) == 1


def test_values_without_a_ttl_or_with_a_fixed_one_are_not_renewed() -> None:
    cluster = FakeCluster(3)
    settings_of_default(cluster, sliding=True)
    cluster.ask("n1", set_message(KEY, b"v", level=Level.ALL))
    record = cluster.record(owner(cluster), KEY)
    assert record is not None
    assert sliding_ttl_of(record) == (0, 0)
    settings_of_default(cluster, sliding=False)
    cluster.ask("n1", set_message(KEY, b"fixed", level=Level.ALL, ttl_ms=TTL_MS))
    cluster.run(6)
    assert get(cluster).payload == b"fixed"
    assert slid(cluster) == 0


def test_a_conditional_write_gets_a_sliding_ttl_and_keeps_its_value() -> None:
    cluster = FakeCluster(3)
    flags = PAYLOAD_RAW | PAYLOAD_COMPRESSED
    reply = cluster.ask(
        "n1",
        set_message(KEY, b"v" * 9, payload_flags=flags | PAYLOAD_SLIDING, level=Level.ALL, ttl_ms=TTL_MS, condition=1),
    )
    assert reply[:1] + reply[2:3] == [DONE, True]
    cluster.run(5)
    assert get(cluster)[2:4] == [flags, b"v" * 9]
    assert slid(cluster) == 1


def test_a_renewal_does_not_resurrect_a_deleted_value() -> None:
    cluster = FakeCluster(3)
    set_sliding(cluster)
    name = owner(cluster)
    cluster.run(4)
    stale = cluster.record(name, KEY)
    assert stale is not None
    cluster.ask("n1", [DELETE, KEY, Level.ALL])
    # A read that met the value before the delete came.
    cluster.nodes[name].turn.sliding[KEY] = stale
    cluster.ask(name, [GET, b"other"])
    assert slid(cluster) == 0
    assert get(cluster, Level.ALL)[0] == MISS


@pytest.mark.parametrize("evicted", [False, True])
def test_a_renewal_does_not_resurrect_an_overwritten_value(*, evicted: bool) -> None:
    cluster = FakeCluster(3)
    set_sliding(cluster)
    first, second, third = cluster.owners(KEY)
    cluster.run(4)
    # The renewal asks the owners; they answer with the value that is overwritten by then.
    cluster.ask(first, [GET, KEY, Level.ONE], 0.0)
    cluster.ask(first, set_message(KEY, b"new", level=Level.ONE, ttl_ms=5_000), 0.0)
    if evicted:
        cluster.nodes[first].engine.evictor.evict_one()
    # The third owner misses the new value, and nothing that is sent after it.
    cluster.cut_link(first, third)
    cluster.heal()
    cluster.run(0.01)
    cluster.cut_link(first, third)
    cluster.cut_link(second, third)
    cluster.run(5)
    cluster.heal()
    cluster.run(0.1)
    assert get(cluster, Level.ALL)[0] == MISS


def test_a_newer_value_does_not_get_an_older_ones_ttl() -> None:
    cluster = FakeCluster(3)
    set_sliding(cluster)
    name = owner(cluster)
    cluster.run(4)
    stale = cluster.record(name, KEY)
    assert stale is not None
    cluster.ask("n1", set_message(KEY, b"new", level=Level.ALL, ttl_ms=2_000))
    before = expiry_times_ms(cluster)
    cluster.nodes[name].turn.sliding[KEY] = stale
    cluster.ask(name, [GET, b"other"])
    assert expiry_times_ms(cluster) == before


def test_a_renewal_never_shortens_the_ttl() -> None:
    cluster = FakeCluster(3)
    set_sliding(cluster)
    cluster.run(4)
    long_ms = 100_000
    cluster.ask("n1", [TOUCH, KEY, long_ms, Level.ALL])
    before = expiry_times_ms(cluster)
    get(cluster)
    assert expiry_times_ms(cluster) == before
    assert slid(cluster) == 0


def test_a_read_waits_for_no_renewal_and_a_failed_one_is_not_retried_at_once() -> None:
    cluster = FakeCluster(3)
    set_sliding(cluster)
    name = owner(cluster)
    others = [other for other in cluster.nodes if other != name]
    cluster.run(4)
    for other in others:
        cluster.cut_link(name, other)
    assert get(cluster)[0] == VALUE
    assert slid(cluster) == 0
    node = cluster.nodes[name]
    assert list(node.sliding_ttls._retry_at_s) == [KEY]
    for _ in range(3):
        assert get(cluster)[0] == VALUE
    cluster.run(RETRY_AFTER_S + 0.5)
    cluster.heal()
    cluster.run(1.0)
    assert get(cluster)[0] == VALUE
    assert slid(cluster) == 1
    assert not node.sliding_ttls._retry_at_s


def test_renewals_are_bounded_and_skipped_ones_are_counted() -> None:
    cluster = FakeCluster(3)
    set_sliding(cluster)
    node = cluster.nodes[owner(cluster)]
    cluster.run(4)
    node.sliding_ttls._retry_at_s = {b"%d" % number: cluster.now_s + 100 for number in range(RENEWALS_LIMIT)}
    assert get(cluster)[0] == VALUE
    assert node.counters.slides_skipped == 1
    assert slid(cluster) == 0


def test_a_sliding_namespace_renews_up_to_its_maximum_ttl() -> None:
    cluster = FakeCluster(3)
    options = {"sliding": True, "default_ttl_ms": TTL_MS, "maximum_ttl_ms": 2 * TTL_MS}
    assert cluster.ask("n1", [COMMAND, "namespace_set", {"name": "", "options": options}], 1.0)[0] == REPORTED
    cluster.ask("n2", set_message(KEY, b"v", level=Level.ALL))
    for _ in range(3):
        cluster.run(5)
        assert get(cluster)[0] == VALUE
    assert slid(cluster) == 3
    cluster.ask("n2", set_message(KEY, b"v", level=Level.ALL, ttl_ms=2 * TTL_MS))
    cluster.ask(
        "n1", [COMMAND, "namespace_set", {"name": "", "options": {"default_ttl_ms": 0, "maximum_ttl_ms": 3_000}}], 1.0
    )
    cluster.run(2 * TTL_MS / 1000 - 2)
    assert get(cluster)[0] == VALUE
    (expiry_ms,) = expiry_times_ms(cluster)
    assert expiry_ms - cluster.nodes["n1"].turn.now_ms <= 3_000
