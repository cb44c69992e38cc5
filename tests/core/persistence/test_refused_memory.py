"""A node starts from its data directory although the system refuses it memory."""

import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import COMMAND
from dynacache.config import Config, StorageSettings
from dynacache.core.persistence.records import RecordLoader
from dynacache.errors import DataDirectoryRefused
from tests.core.persistence.lone import Lone, disk_of
from tests.core.persistence.restarts import dropped, restarted, written
from tests.core.storage.system import System


@pytest.fixture
def stopped():
    lone = written(100, 30_000)
    lone.stop()
    return lone


def test_entries_beyond_the_ceiling_are_evicted_and_counted(stopped, monkeypatch):
    System(monkeypatch).limit_bytes = 2_500_000
    again = restarted(stopped.disk)
    (note,) = dropped(again.others)
    assert 0 < len(again.records()) < 100
    assert 0 < note.fields["entries"] <= again.node.engine.evicted  # its first turn evicts too
    assert again.node.engine.evicted + len(again.records()) == 100
    assert again.records().items() <= stopped.records().items()


def test_noeviction_entries_are_all_loaded(stopped, monkeypatch):
    System(monkeypatch).limit_bytes = 0
    again = restarted(stopped.disk, config=Config(storage=StorageSettings(eviction="noeviction")))
    assert again.node.engine.statistics().has_ceiling
    assert again.records() == stopped.records()


def test_an_exhausted_heap_is_named(stopped, monkeypatch):
    monkeypatch.setattr(RecordLoader, "load", lambda self, content: bytes(1 << 62))
    with pytest.raises(DataDirectoryRefused, match="does not fit in the memory"):
        restarted(stopped.disk)


@pytest.mark.parametrize("share", [0.2, 0.0])
def test_a_full_noeviction_namespace_is_loaded_whatever_the_order_of_its_changes(share):
    config = Config(storage=StorageSettings(limit_bytes=2 << 20))
    lone = Lone(disk_of({}), "everysec", config=config)
    options = {"eviction": "noeviction", "memory_share": share}
    lone.turn((COMMAND, 1, "namespace_set", {"name": "jobs", "options": options}))
    keys = [qualify("jobs", b"%d" % number) for number in range(120)]
    for key in keys:
        lone.set(key, bytes(20_000))
    assert 2 < len(lone.records()) < len(keys)
    lone.write()
    lone.set(keys[0], bytes(20_000))  # so the log has this key before the deletes that make room for its growth
    lone.delete(keys[1])
    lone.delete(keys[2])
    lone.set(keys[0], bytes(55_000))
    lone.stop()
    assert Lone(lone.disk, now_s=200.0, config=config).records() == lone.records()
