"""Planted bugs in scans (I16)."""

from collections.abc import Callable
from typing import Any

from dynacache.client.scanning import ScanWalk
from dynacache.core.coordinator.scan import scanner
from dynacache.core.storage.sorted_keys import SortedKeys
from dynacache.types import Level
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from tests.sim.planted.bug import Bug, Patch

_KEYS = 60
"""In 16 partitions: some have more than a page."""


def _behind_the_page(original: Callable[..., bytes]) -> Callable[..., bytes]:
    return lambda partition, after=b"": original(partition, after + bytes([255]) if after else after)


def _first_page(original: Callable[..., list[bytes]]) -> Callable[..., list[bytes]]:
    return lambda self, partition, pages: original(self, partition, pages[:1])


def _pages_uncut(original: Callable[..., list[bytes]]) -> Callable[..., list[bytes]]:
    def join(self: ScanWalk, partition: int, pages: Any) -> list[bytes]:
        original(self, partition, pages)
        return sorted({key for page in pages for key in page.keys})

    return join


def _written(script: Script, at_s: float, numbers: range, level: Level = Level.ALL) -> None:
    for number in numbers:
        script.set(at_s + number / 100, key=b"k%d" % number, level=level.value)


def _scanned(**about: Any) -> Scenario:
    """Keys are scanned at one node; then more are written, and all are scanned again."""
    script = Script.of(partition_count=16, key_orders=True)
    _written(script, 0.5, range(_KEYS))
    script.at(2.0, OperationKind.SCAN, key=b"", prefix=b"k", level=Level.ONE.value, **about)
    _written(script, 3.0, range(_KEYS, _KEYS + 10))
    script.at(5.0, OperationKind.SCAN, key=b"", prefix=b"k", level=Level.ONE.value, **about)
    return script.scenario(7.0)


def _one_lacks_half() -> Scenario:
    """An owner that clients reach has missed every other key."""
    script = Script.of(partition_count=16)
    _written(script, 0.5, range(0, _KEYS, 2))
    script.part(1.5, 14.0, ["n1"])
    script.hide(1.5, 14.0, 0, ["n1"])
    _written(script, 2.0, range(1, _KEYS, 2), Level.QUORUM)
    script.at(9.0, OperationKind.SCAN, key=b"", prefix=b"k", client=1, count=1)
    return script.scenario(14.0)


BUGS = (
    Bug(
        "a scan goes on behind its page", "I16",
        "the cursor of a page stands behind all keys that begin with its last one",
        (Patch(scanner, "pack_cursor", _behind_the_page),), _scanned,
    ),
    Bug(
        "a pattern matches beginnings", "I16",
        "a scan returns every key that begins with something that its pattern matches",
        (Patch(scanner, "compile_pattern", lambda original: lambda pattern: original(pattern + b"*")),),
        lambda: _scanned(pattern=b"k?"),
    ),
    Bug(
        "an order of keys misses newcomers", "I16",
        "new keys are not added to the sorted order that an earlier scan built",
        (Patch(SortedKeys, "arrived", lambda _: lambda self, partition, key: None),), _scanned,
    ),
    Bug(
        "a quorum scan believes one owner", "I16",
        "of the pages of several owners the first alone is taken",
        (Patch(ScanWalk, "_join", _first_page),), _one_lacks_half,
    ),
    Bug(
        "pages of owners are not cut", "I16",
        "what one owner has behind the end of another's page is returned, and again with the next page",
        (Patch(ScanWalk, "_join", _pages_uncut),), _one_lacks_half,
    ),
)  # fmt: skip
"""Bugs in scans."""
