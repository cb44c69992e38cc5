"""A node that starts without some of its data says how much is missing, and why."""

import pytest

from dynacache.common.wire import messages as wire
from dynacache.config import Config, StorageSettings
from dynacache.core.persistence.layout import MANIFEST
from dynacache.core.persistence.reader import scan
from tests.core.persistence.lone import disk_of, files_of
from tests.core.persistence.restarts import dropped, restarted, written


@pytest.mark.parametrize(("count", "size_bytes"), [(300, 10_000), (1, 1_500_000)])
def test_entries_that_do_not_fit_are_counted(count, size_bytes):
    lone = written(count, size_bytes)
    lone.stop()
    assert dropped(restarted(disk_of(files_of(lone.disk))).others) == []
    again = restarted(lone.disk, config=Config(storage=StorageSettings(limit_bytes=1_000_000)))
    (note,) = dropped(again.others)
    assert (note.level, note.fields["reason"]) == ("warning", "the entries do not fit in memory")
    assert note.fields["entries"] == pytest.approx(count - len(again.records()), rel=0.01)  # its first turn evicts too


def damaged_at(lone, text):
    files = files_of(lone.disk)
    (name,) = files.keys() - {MANIFEST}
    return disk_of(files | {name: files[name].replace(text, b"?" * len(text))})


def test_entries_before_damage_are_counted_unless_deleted_or_written_again():
    lone = written(10, 10)
    lone.delete(b"key:0")
    for key, value in ((b"key:1", b"again"), (b"damaged", b"marker"), (b"key:2", b"again")):
        lone.flush()
        lone.set(key, value)
    lone.stop()
    disk = damaged_at(lone, b"marker")
    (note,) = dropped(lone.core.report_damage(scan(disk, "n1")))
    assert list(restarted(disk).records()) == [b"key:2"]
    assert (note.level, note.fields["entries"]) == ("error", 8)
    assert 0 < note.fields["unreadable_bytes"] < 500


def test_strong_registers_that_damage_has_voided_are_counted():
    lone = written(2, 10)
    lone.turn((wire.LOCK, 1, b"job", b"owner", 60_000))
    for _ in range(20):
        lone.flush()
        lone.turn(after_s=0.05)
    held = len(lone.node.durable.table("strong").entries)
    lone.stop()
    assert held
    assert [note.fields["entries"] for note in dropped(restarted(damaged_at(lone, b"<0>")).others)] == [held]
