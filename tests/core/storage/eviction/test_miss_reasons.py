"""The fixed-size history of removed keys gives the right reason for a miss, or reports it as unknown."""

from collections import defaultdict, deque

from hypothesis import given
from hypothesis import strategies as st

from dynacache.core.storage.eviction.miss_reasons import PLACES, MissReasons, cells_of
from dynacache.core.storage.merkle.contributions import fingerprint
from dynacache.core.storage.primitives import digest
from dynacache.types import MissReason

_KEYS = st.integers(0, 30).map(lambda number: b"%d" % number)
_REASONS = st.sampled_from([MissReason.EXPIRED, MissReason.EVICTED, MissReason.INVALIDATED])


@given(added=st.lists(st.tuples(_KEYS, _REASONS), max_size=60), cells=st.sampled_from([1, 2, 64]))
def test_each_cell_remembers_its_latest_keys(added: list[tuple[bytes, MissReason]], cells: int) -> None:
    memory = MissReasons(cells)
    model: dict[int, deque[tuple[bytes, MissReason]]] = defaultdict(lambda: deque(maxlen=PLACES))
    for key, reason in added:
        memory.add(key, reason)
        model[digest(key, 0) % cells].append((key, reason))
    for key in [b"%d" % number for number in range(40)]:
        held = model[digest(key, 0) % cells]
        unknown = MissReason.NEVER_OR_LONG_AGO if len(held) == PLACES else MissReason.NEVER_WRITTEN
        assert memory.reason(key) == dict(held).get(key, unknown)


def test_a_half_full_history_remembers_nearly_all_keys() -> None:
    memory, count = MissReasons(4_096), 2 * 4_096
    memory.add_numbers([fingerprint(b"key:%d" % number, 0) for number in range(count)], MissReason.EXPIRED)
    known = sum(memory.reason(b"key:%d" % number) == MissReason.EXPIRED for number in range(count))
    assert known > 0.95 * count


def test_a_full_history_knows_recent_keys_and_reports_others_as_unknown() -> None:
    memory = MissReasons(4_096)
    memory.add_numbers([fingerprint(b"key:%d" % number, 0) for number in range(100_000)], MissReason.EVICTED)
    latest = [memory.reason(b"key:%d" % number) for number in range(95_000, 100_000)]
    assert latest.count(MissReason.EVICTED) > 4_900
    never = [memory.reason(b"never:%d" % number) for number in range(20_000)]
    assert never.count(MissReason.EVICTED) <= 20_000 / 4_096 * 3, "one look-up in 4,096 errs"
    assert never.count(MissReason.NEVER_WRITTEN) <= 20


def test_cells_follow_the_limit() -> None:
    assert [cells_of(1), cells_of(256 << 20), cells_of(1 << 50)] == [32, 131_072, 1 << 22]
    assert MissReasons(256).size_bytes == 2_048


@given(st.lists(_KEYS, max_size=50), st.lists(_KEYS, max_size=20), st.integers(0, 2**14 - 1))
def test_a_ghosts_fingerprint_can_replace_the_key(keys: list[bytes], asked: list[bytes], prefix: int) -> None:
    single, numbered = MissReasons(8), MissReasons(8)
    numbered.add_numbers([fingerprint(key, prefix) for key in keys], MissReason.EXPIRED)
    for key in keys:
        single.add(key, MissReason.EXPIRED)
    for key in keys + asked:
        assert single.reason(key) == numbered.reason(key)
