"""A simulated disk keeps what was synced, and tears or loses the rest."""

import pytest

from sim.scenario.draws import Draws
from sim.world.disks import Disk, PowerCut


def disk_with(seed: int, synced: bytes) -> Disk:
    disk = Disk(Draws(seed).stream("disk"))
    disk.replace("log", b"")
    disk.append("log", synced)
    disk.sync("log")
    return disk


def test_a_crash_keeps_what_was_synced_and_tears_or_zeroes_the_rest() -> None:
    tails = set()
    for seed in range(200):
        disk = disk_with(seed, b"synced")
        disk.append("log", b"tail")
        assert disk.read("log", 0, 99) == b"syncedtail"
        disk.crash()
        assert disk.read("log", 0, 6) == b"synced"
        tails.add(disk.read("log", 6, 99))
    assert {tail for tail in tails if any(tail)} == {b"t", b"ta", b"tai", b"tail"}
    assert b"" in tails
    assert any(tail and not any(tail) for tail in tails)


def test_a_second_sync_does_not_bring_back_what_a_failed_one_dropped() -> None:
    disk = disk_with(1, b"synced")
    disk.append("log", b"tail")
    disk.fails_syncs = True
    with pytest.raises(OSError, match="Input/output"):
        disk.sync("log")
    disk.fails_syncs = False
    disk.sync("log")
    disk.crash()
    assert disk.read("log", 0, 99) == b"synced\0\0\0\0"


def test_a_crash_may_undo_a_removal() -> None:
    found = set()
    for seed in range(20):
        disk = disk_with(seed, b"synced")
        disk.remove("log")
        disk.crash()
        found.add(tuple(disk.sizes()))
    assert found == {(), ("log",)}


def test_the_power_fails_after_some_steps() -> None:
    disk = disk_with(1, b"")
    disk.steps_left = 1
    disk.append("log", b"a")
    with pytest.raises(PowerCut):
        disk.append("log", b"b")
    assert disk.sizes() == {"log": 1}
