"""The cache of pages without invalidated members."""

from random import Random
from typing import Any

import pytest

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.wire.marker_names import ALL_TAGS, TAG
from dynacache.core.datatypes.collections import Terms, perform
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.core.storage.markers import Markers
from tests.core.datatypes.replicas import BY_NAME, START_MS

_SET = BY_NAME["hash.set"]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_the_cache_changes_no_result(seed: int) -> None:
    random, issuer, remembering = Random(seed), ActorIssuer(7), Markers()
    raised: list[tuple[int, bytes, int]] = []
    record: bytes | None = None
    time, tag_count, ended = START_MS << 16, random.choice([3, 100]), 0
    for _ in range(120):
        time += random.choice([1, 1 << 16])
        if random.random() < 0.7:
            most = random.choice([0, 1, 1, 2, 70])  # beyond 64 tags, the page has ANY_TAG
            tags = tuple(sorted({b"t%d" % random.randrange(tag_count) for _ in range(most)}))[:64]
            given = _SET.check([[b"f%d" % random.randrange(80), 0, b"\1"]])
            terms: dict[str, Any] = {
                "issuer": issuer,
                "time": time,
                "now_ms": time >> 16,
                "random": random,
                "sorted_views": SortedViews.standalone(),
            }
            done = perform(
                record, b"k", _SET.type_code, IMPLEMENTATIONS[_SET.number], given, terms=Terms(tags=tags), **terms
            )
            record = done.local
        else:
            kind = ALL_TAGS if random.random() < 0.05 else TAG
            argument = b"t%d" % random.randrange(tag_count + 3) if kind == TAG else b""
            at = time - random.choice([0, 5, 10 << 16])
            if remembering.raise_to(kind, b"", argument, at):
                raised.append((kind, argument, at))
        if record is not None:
            fresh = Markers()
            for kind, argument, at in raised:
                fresh.raise_to(kind, b"", argument, at)
            left = fresh.without_invalidated(b"k", record)
            assert remembering.without_invalidated(b"k", record) == left
            ended += left is not record
            record = left
    assert ended
