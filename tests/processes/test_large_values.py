"""Large values neither empty a small node nor take it far beyond its limit."""

import sys

import pytest

from dynacache import Client
from dynacache.cli.harness.local_cluster import running_cluster
from dynacache.errors import InvalidRequest
from tests.processes.nodes import peak_bytes

pytestmark = [pytest.mark.processes, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]

LIMIT = (96 if sys.version_info < (3, 14) else 106) * 2**20  # The interpreter takes 9 MiB more there.
LARGEST = LIMIT // 32
VALUE_BYTES = 8_000


def test_a_full_node_refuses_what_is_too_large_and_keeps_its_keys() -> None:
    with running_cluster(1, str(LIMIT)) as cluster, Client(cluster.addresses[0], timeout=30) as cache:
        for batch in range(45):
            cache.set_many({f"k{batch}.{number}": bytes(VALUE_BYTES) for number in range(100)})
        before = len(list(cache.scan("k")))
        cache.set("large", b"old")
        for size in (16 * 2**20, LARGEST + 1):
            with pytest.raises(InvalidRequest, match=f"at most {LARGEST}.*--memory"):
                cache.set("large", bytes(size))
        assert cache.get("large") is None
        assert len(list(cache.scan("k"))) > 0.7 * before
        cache.set("large", bytes(LARGEST))
        assert cache.get("large") == bytes(LARGEST)
        # The node makes room for the value and its working copies. That is about half of this small store.
        evicted_count = before - len(list(cache.scan("k")))
        assert evicted_count * VALUE_BYTES < 5 * LARGEST
        assert peak_bytes(cluster.children[0].pid) < 1.15 * LIMIT

        fields = cache.hash("fields")
        for number in range(3):
            fields.set(f"f{number}", bytes(1_000_000))
        with pytest.raises(InvalidRequest, match=f"collection.*at most {LARGEST}"):
            fields.set("f3", bytes(1_000_000))
        assert cache.delete("fields")
