"""What a stale replica keeps of a counter."""

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.layout import decode
from dynacache.core.datatypes.counter import increment
from dynacache.core.versioning.records import packed

NOW_MS = 1_700_000_000_000


def test_a_kept_cell_keeps_the_count_of_its_increments() -> None:
    """Otherwise different subtotals would have equal clocks."""
    record = packed.strip_local(increment(None, ActorIssuer(100), 1, NOW_MS << 16, 0, NOW_MS)[0])
    issuer, kept = ActorIssuer(200), []
    for now_ms in (NOW_MS + 5_000, NOW_MS + 6_000):
        record = increment(record, issuer, 1, now_ms << 16, 0, now_ms)[0]
        kept.append(packed.since(record, NOW_MS + 1_000 << 16))
    assert [list(decode(each).context.values()) for each in kept] == [[1], [2]]
