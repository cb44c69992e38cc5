"""The reads of a transaction count once each, with the reason of each miss."""

from dynacache.types import MissReason
from tests.core.redis.local import Local


def test_a_large_transaction_is_counted_over_several_turns():
    local = Local(value_limit_bytes=1 << 20)
    session = local.open()
    local.ask(session, "SET {k}kept v", "SET {k}deleted v", "DEL {k}deleted")
    reads = ["GET {k}kept", "GET {k}deleted", "HGET {k}absent field"] * 1_000
    assert b"*3000\r\n" in local.ask(session, "MULTI", *reads, "EXEC")
    counters = local.node.counters
    assert counters.hits + counters.misses < len(reads)
    for _ in range(3):
        local.turn()
    by_reason = local.node.sampling.miss_counts.by_reason
    assert (counters.hits, counters.misses) == (1_000, 2_000)
    assert by_reason[MissReason.DELETED] == by_reason[MissReason.NEVER_WRITTEN] == 1_000
