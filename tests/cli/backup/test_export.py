"""The export reads all nodes at once, and its shortcut for single values gives the general result."""

from collections import Counter
from itertools import product

import pytest

from dynacache.cli.backup.cluster import Cluster
from dynacache.cli.backup.export import Exporter
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.attachments import attach_sliding_ttl, pack_tags
from dynacache.common.versioning.hybrid_clock import timestamp_at
from dynacache.common.versioning.kernel import COMPRESSED, RAW, SLIDING, TAGGED
from dynacache.core.backup.records import entry_of, packed_entry_of
from dynacache.core.versioning.records import packed
from dynacache.types import Level
from tests.cli.backup.fakes import VirtualClient

NOW_MS = 1_700_000_000_000


@pytest.mark.parametrize("expire_ms", [0, NOW_MS, NOW_MS + 1])
def test_a_single_value_is_packed_as_its_entry_is(expire_ms):
    for encoding, tags, sliding_ms in product((0, RAW, RAW | COMPRESSED), ([], [b"a", b"bc"]), (0, 5_000)):
        payload = (pack_tags(tags) if tags else b"") + b"value"
        flags, payload = attach_sliding_ttl(encoding | SLIDING | (TAGGED if tags else 0), payload, sliding_ms)
        record = None
        for writer in (1, 2):
            record = packed.write(
                record, ActorIssuer(writer), timestamp_at(NOW_MS - 9), expire_ms, flags, payload, NOW_MS - 9
            )[0]
            entry = entry_of(record, NOW_MS)
            assert (entry is None) == (expire_ms == NOW_MS)
            assert packed_entry_of(record, NOW_MS) == (entry and entry.packed())


def test_a_larger_cluster_gets_more_requests_at_once_and_a_node_at_most_eight():
    cache = VirtualClient(8)
    rounds = []
    run = cache.run

    def record_round(calls):
        rounds.append(Counter(call.address for call in calls))
        run(calls)

    cache.run = record_round
    exporter = Exporter(Cluster(cache), Level.STRICT_QUORUM, clock=0, strong=[])
    assert not list(exporter.items(range(64), lambda done, total: None))
    assert sum(each.total() for each in rounds) == 3 * 64
    assert len(rounds) < 64 // 8
    assert max(max(each.values()) for each in rounds) == 8
