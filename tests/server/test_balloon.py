"""The balloon in real allocators, each in a process of its own: it gives memory back, and harms no object."""

import json
import mmap
import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.skipif(sys.platform != "linux" or mmap.PAGESIZE != 4096, reason="elsewhere it takes nothing")
MIB = 2**20

PROGRAM = """
import json
from dynacache.server.balloon import Balloon
from dynacache.server.memory import ResidentMemory

def value(number):
    return b"%08d" % number * {words}

memory, balloon = ResidentMemory(), Balloon({limit_bytes})
with_gaps = [bytes(470) for _ in range(2_000)][::10]  # in pools of the size that it takes
held = [value(number) for number in range(100_000)]
kept = held[::1_000]  # some in every arena
del held
seen = dict(full=memory.bytes())
list(balloon.inflate())
seen.update(inflated=memory.bytes(), released=balloon.released_bytes)
for _ in range(100):
    balloon.deflate()
seen.update(idle=balloon.released_bytes)
held = []
for first in range(0, 100_000, 1_000):
    held += map(value, range(first, first + 1_000))
    balloon.deflate()
seen.update(refilled=memory.bytes(), left=balloon.released_bytes)
assert kept == held[::1_000] and all(each == value(number) for number, each in enumerate(held))
print(json.dumps(seen))
"""


def seen_with(allocator: str, words: int, limit_bytes: int = 100 * MIB) -> dict[str, int]:
    command = [sys.executable, "-c", PROGRAM.format(words=words, limit_bytes=limit_bytes)]
    seen: dict[str, int] = json.loads(subprocess.check_output(command, env=os.environ | {"PYTHONMALLOC": allocator}))
    return seen


@pytest.mark.parametrize("words", [36, 59], ids=["smaller blocks", "blocks of the balloon's own size"])
def test_free_pools_go_to_the_system_and_come_back_when_they_are_needed(words: int) -> None:
    seen = seen_with("pymalloc", words)
    assert seen["full"] - seen["inflated"] > 18 * MIB
    assert seen["released"] - seen["idle"] <= MIB
    assert seen["left"] < seen["released"] / 2
    assert seen["refilled"] < seen["full"] + 6 * MIB


@pytest.mark.parametrize("allocator", ["malloc", "debug"])
def test_of_another_allocator_nothing_is_taken(allocator: str) -> None:
    assert seen_with(allocator, 36)["released"] == 0


def test_it_stops_within_a_step_of_its_limit() -> None:
    assert 3 * MIB <= seen_with("pymalloc", 36, 4 * MIB)["released"] < 4 * MIB
