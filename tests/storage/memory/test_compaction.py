"""A compaction moves every record and changes nothing else, whatever happens between its slices."""

import pytest

from dynacache.storage.memory.compaction import LARGEST_BYTES, SLICE_BYTES, SLICE_COUNT, Compaction
from dynacache.storage.tables import Table


def table_of(count: int, record_bytes: int = 50) -> Table[bytes]:
    return Table({b"%d" % number: number.to_bytes(record_bytes) for number in range(count)})


def moved(table: Table[bytes], before: dict[bytes, bytes]) -> int:
    assert list(table.entries.items()) == list(before.items())
    return sum(table.entries[key] is not record for key, record in before.items())


def test_every_record_of_every_table_is_moved() -> None:
    tables = [table_of(count) for count in (3, 0, 2 * SLICE_COUNT, 7)]
    before = [dict(table.entries) for table in tables]
    compaction = Compaction(list(tables))
    assert [compaction.step() for _ in range(3)] == [True, True, False]
    assert list(map(moved, tables, before)) == [3, 0, 2 * SLICE_COUNT, 7]


@pytest.mark.parametrize(("record_bytes", "most"), [(50, SLICE_COUNT), (LARGEST_BYTES, SLICE_BYTES // LARGEST_BYTES)])
def test_a_slice_is_bounded(record_bytes: int, most: int) -> None:
    table = table_of(2 * most, record_bytes)
    before = dict(table.entries)
    assert Compaction([table]).step()
    assert 0 < moved(table, before) <= most


def test_what_changes_between_slices_is_not_undone() -> None:
    table = table_of(SLICE_COUNT + 10)
    compaction = Compaction([table])
    compaction.step()
    table.remove(b"0")
    table.rebuild()
    table.entries[b"1"] = b"newer"
    before = dict(table.entries)
    assert not compaction.step()
    assert moved(table, before) == 10


def test_large_records_and_those_that_are_more_than_bytes_stay() -> None:
    class Paged(bytes):
        pass

    before: dict[bytes, bytes] = {b"large": bytes(LARGEST_BYTES + 1), b"paged": Paged(b"head")}
    table = Table(dict(before))
    assert not Compaction([table]).step()
    assert moved(table, before) == 0
