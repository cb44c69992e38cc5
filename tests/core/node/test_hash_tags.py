"""Keys with the same hash tag share a partition in writes, repair, state transfer, scans and invalidations."""

from dynacache.common.namespaces.names import prefix, qualify
from dynacache.common.wire.messages import COMMAND, DONE, GET, INVALIDATE, MISS, REPORT, SCAN, SET, VALUE
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

PATTERN = 112


def tagged(name: str = "", tag: str = "user:7", count: int = 60) -> list[bytes]:
    """Return qualified keys with one tag."""
    return [qualify(name, f"{{{tag}}}:{number}".encode()) for number in range(count)]


def fill(cluster: FakeCluster, keys: list[bytes], level: int = Level.QUORUM) -> None:
    replies = cluster.ask_many("n1", [set_message(key, b"v", payload_flags=0, level=level) for key in keys], 0.5)
    assert [reply[0] for reply in replies] == [DONE] * len(keys)


def test_keys_of_one_tag_have_the_same_owners() -> None:
    cluster = FakeCluster(5)
    for name in ("", "web"):
        keys = tagged(name)
        fill(cluster, keys, Level.ALL)
        assert len({cluster.partition(key) for key in keys}) == 1
        owners = cluster.owners(keys[0])
        assert sorted(owners) == sorted(cluster.holders(keys[-1]))
        for node in cluster.nodes:
            assert all(reply[0] == VALUE for reply in cluster.ask_many(node, [[GET, key] for key in keys]))
            assert cluster.ask(node, [REPORT, "explain", keys[3]]).report["owners"] == owners
    others = {cluster.partition(tagged(tag=f"user:{number}", count=1)[0]) for number in range(50)}
    assert len(others) > 40, "other tags live elsewhere"


def test_writes_that_an_owner_missed_are_repaired_and_transferred() -> None:
    cluster = FakeCluster(4)
    cluster.run(3.0)
    keys = [*tagged(), *tagged("web")]
    owner = cluster.owners(keys[0])[2]
    for other in cluster.nodes:
        if other != owner:
            cluster.cut_link(owner, other)
    start = next(name for name in cluster.nodes if name != owner)
    replies = cluster.ask_many(start, [[SET, key, 0, b"v"] for key in keys], 2.0)
    assert [reply[0] for reply in replies] == [DONE] * len(keys)
    for node in cluster.nodes.values():
        for target in list(node.hints.targets()):  # so that only anti-entropy can bring it
            for key in node.hints.keys(target):
                node.hints.remove(target, key)
    cluster.heal()
    cluster.run(60.0)
    for key in keys:
        assert sorted(cluster.holders(key)) == sorted(cluster.owners(key))
    cluster.join("n5")
    cluster.run(60.0)
    for key in keys:
        assert sorted(cluster.holders(key)) == sorted(cluster.owners(key))


def test_scans_and_invalidations_take_the_application_key() -> None:
    cluster = FakeCluster()
    keys, other = tagged(count=5), b"user:7"
    fill(cluster, [*keys, other])

    def scan(start: bytes) -> list[bytes]:
        return sorted(cluster.ask("n1", [SCAN, b"", start]).keys)

    assert scan(qualify("", b"{user:7}")) == keys
    assert scan(qualify("", b"{")) == keys
    assert scan(b"") == sorted([*keys, other])
    cluster.ask("n1", [COMMAND, "namespace_set", {"name": "", "options": {"default_ttl_ms": 3_000}}], 0.5)
    assert cluster.ask("n1", [SET, keys[0], 0, b"brief"])[0] == DONE
    assert cluster.ask("n1", [INVALIDATE, PATTERN, b"", b"{user:7}:[12]", 0, 0, False], 0.5)[0] == DONE
    assert [cluster.ask("n1", [GET, key])[0] == MISS for key in keys] == [False, True, True, False, False]
    cluster.run(3.0)
    assert cluster.ask("n1", [GET, keys[0]])[0] == MISS, "the default namespace's settings hold for escaped keys"


def test_a_namespace_with_its_own_factor_keeps_tags_together() -> None:
    cluster = FakeCluster(5)
    cluster.run(3.0)
    cluster.ask("n1", [COMMAND, "namespace_set", {"name": "wide", "options": {"replication_factor": 5}}], 2.0)
    keys = tagged("wide")
    fill(cluster, keys)
    partitions = {cluster.partition(key) for key in keys}
    assert len(partitions) == 1
    assert partitions.pop() // 1024 == 5
    assert keys[0].startswith(prefix("wide"))
