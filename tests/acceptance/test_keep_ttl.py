"""During an upgrade, ``keep_ttl`` keeps the TTL or is refused, whichever release coordinates the key."""

import pytest

from dynacache import Client, InvalidRequest
from tests.acceptance.cluster import running_cluster

pytestmark = [pytest.mark.slow, pytest.mark.processes]


def in_batch(cache, key):
    with cache.atomic() as batch:
        batch.set(key, "new", keep_ttl=True)


def test_no_ttl_is_lost_beside_older_nodes(released, tmp_path):
    with running_cluster(tmp_path, released) as cluster:
        cluster.stop(0)
        cluster.start(0)
        with Client(cluster.addresses, timeout=60, read_level="all", write_level="all") as cache:
            values = []
            for write in (lambda cache, key: cache.set(key, "new", keep_ttl=True), in_batch):
                for key in map(str, range(30)):
                    cache.set(key, "old", ttl=1000, sliding=True)
                    try:
                        write(cache, key)
                        expected = "new"
                    except InvalidRequest as error:
                        expected = "old" if "keep_ttl needs release" in str(error) else error
                    found = cache.fetch(key)
                    assert [found.value, found.ttl] == [expected, pytest.approx(1000, abs=120)]
                    values.append(found.value)
    assert set(values[:30]) == set(values[30:]) == {"old", "new"}
