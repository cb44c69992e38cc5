"""Files that are cut or corrupted anywhere give an earlier state or a reported loss, and never a wrong record."""

from contextlib import suppress
from functools import cache
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dynacache.core.persistence.layout import MANIFEST, Frame, Kind
from dynacache.errors import DataDirectoryRefused
from sim.world.disks import PowerCut
from tests.core.persistence.lone import Lone, disk_of, files_of

LATER_S = 1_000.0


def write_some(lone, random, states):
    key = b"k%d" % random.randrange(12)
    lone.delete(key) if random.random() < 0.3 else lone.set(key, random.randbytes(random.randrange(200)))
    states.append(lone.records())


@cache
def history(is_stopped):
    """A snapshot with 20 changes after it: the files, and the state after each change."""
    lone, random = Lone(disk_of({})), Random(1)
    for _ in range(20):
        write_some(lone, random, [])
    lone.flush()
    lone.core._wants_snapshot = True
    lone.flush()
    states = [lone.records()]
    for _ in range(20):
        write_some(lone, random, states)
        lone.flush()
    if is_stopped:
        lone.stop()
    files = files_of(lone.disk)
    return files, next(name for name in files if name != MANIFEST), states


def check_restarts_clean(lone):
    again = Lone(lone.disk, now_s=2 * LATER_S)
    assert (again.records(), again.stored.damaged, again.stored.torn_bytes) == (lone.records(), {}, 0)


@pytest.mark.slow
@settings(max_examples=60)
@given(st.booleans(), st.floats(0, 1))
def test_a_log_that_is_cut_anywhere(is_stopped, share):
    files, name, states = history(is_stopped)
    size = int(share * (len(files[name]) - 1))
    lone = Lone(disk_of({**files, name: files[name][:size]}), now_s=LATER_S)
    if lone.stored.damaged:
        assert lone.records() == {}
    else:
        assert not is_stopped
        assert lone.records() in states
    check_restarts_clean(lone)


@pytest.mark.slow
@settings(max_examples=80)
@given(st.booleans(), st.booleans(), st.floats(0, 1), st.binary(min_size=1, max_size=40))
def test_bytes_that_are_corrupted_anywhere(is_stopped, in_manifest, share, noise):
    files, name, states = history(is_stopped)
    name = MANIFEST if in_manifest else name
    content = bytearray(files[name])
    start = int(share * (len(content) - 1))
    for at, byte in zip(range(start, len(content)), noise, strict=False):
        content[at] ^= byte or 128
    if in_manifest and content.startswith(b'{"format": ') and content[11:13] != b"1,":
        return  # it may name a newer format
    lone = Lone(disk_of({**files, name: bytes(content)}), now_s=LATER_S)
    if lone.stored.damaged:
        assert lone.records().items() <= states[-1].items()
        assert not lone.node.durable.is_intact
        assert in_manifest or files_of(lone.disk)[f"{name}.damaged"] == content
    else:
        assert in_manifest or start > len(content) - 64, "only the proof of the last sync can be lost unnoticed"
        assert lone.records() in states[-2:]
    check_restarts_clean(lone)


def test_damage_to_a_snapshots_records_loses_only_those():
    files, name, states = history(True)
    content = bytearray(files[name])
    kept = next(key for key, record in states[-1].items() if states[0].get(key) == record)
    content[content.index(states[0][kept][1:])] ^= 1
    lone = Lone(disk_of({**files, name: bytes(content)}), now_s=LATER_S)
    assert lone.records() == {key: record for key, record in states[-1].items() if states[0].get(key) != record}


def test_without_its_manifest_the_log_is_read_and_the_loss_reported():
    files, name, states = history(True)
    lone = Lone(disk_of({name: files[name]}), now_s=LATER_S)
    assert (lone.records(), lone.stored.damaged) == (states[-1], {MANIFEST: "missing"})


@pytest.mark.parametrize("name", ["2026122501.log", "0000000001.log", "app.log", "writing.tmp", MANIFEST])
def test_a_directory_of_other_files_is_refused_unchanged(name):
    disk = disk_of({name: b"{}"})
    with pytest.raises(DataDirectoryRefused, match=f"other files, such as '{name}'"):
        Lone(disk)
    assert files_of(disk) == {name: b"{}"}


@pytest.mark.parametrize("has_manifest", [True, False])
def test_other_files_beside_a_log_are_left_alone(has_manifest):
    files, name, states = history(True)
    others = dict.fromkeys(["2026122501.log", "0000000001.log", "0000000001.log.damaged", ".keep"], b"mine")
    lone = Lone(disk_of((files if has_manifest else {name: files[name]}) | others), now_s=LATER_S)
    lone.core._wants_snapshot = True
    lone.stop()
    assert lone.records() == states[-1]
    assert others.items() <= files_of(lone.disk).items()


def test_a_torn_value_that_contains_frames_is_not_read_as_frames():
    lone = Lone(disk_of({}))
    lone.set(b"kept", b"value")
    lone.flush()
    (name,), before = set(lone.disk.sizes()) - {MANIFEST}, lone.records()
    lone.disk.append(name, bytes(30) + files_of(lone.disk)[name], *Frame(Kind.SYNCED).encode(1, 0))
    again = Lone(lone.disk, now_s=LATER_S)
    assert (again.records(), again.stored.damaged) == (before, {})


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_a_power_cut_at_every_step_of_writes_and_compactions_loses_nothing_acknowledged(seed):
    for steps in range(40):
        lone, random, states = Lone(disk_of({}, seed * 100 + steps)), Random(seed), [{}]
        lone.disk.steps_left = steps
        with suppress(PowerCut):
            while True:
                write_some(lone, random, states)
                lone.core._wants_snapshot = len(states) % 3 == 0
                lone.flush()
        lone.disk.steps_left = None
        lone.disk.crash()
        again = Lone(lone.disk, now_s=LATER_S)
        assert not again.stored.damaged
        assert again.records() in states[len(lone.replies) :]
