"""Planted bugs in the reports of misses and hot keys. Replies to requests are unaffected."""

from collections.abc import Callable, Iterable
from typing import Any

from dynacache.core.observability.miss_counts import MissCounts
from dynacache.core.observability.space_saving import SpaceSaving
from sim.directed.script import Script
from sim.runner.run import Scenario
from tests.sim.planted.bug import Bug, Patch


def _never_written_left_out(original: Callable[..., None]) -> Callable[..., None]:
    def count(self: MissCounts, misses: Iterable[Any]) -> None:
        original(self, [miss for miss in misses if miss[3]])

    return count


def _forgotten(original: Callable[..., None]) -> Callable[..., None]:
    def demote(self: MissCounts, prefix: bytes) -> None:
        del self._rows[prefix]

    return demote


def _sure(original: Callable[..., Any]) -> Callable[..., Any]:
    def add(self: SpaceSaving[Any], item: Any, weight: int = 1) -> Any:
        loser = original(self, item, weight)
        self._errors.pop(item, None)
        return loser

    return add


def _many_read() -> Scenario:
    """Six keys that nobody wrote, each with a prefix of its own, are read from nodes that count two."""
    script = Script.of(hot_keys_limit=2, looked_at_one_in=1, miss_prefixes_limit=2)
    for step in range(30):
        script.get(1.0 + step / 20, key=b"%d:k" % (step % 6))
    return script.scenario()


BUGS = (
    Bug(
        "misses of what was never written are not counted", "I20",
        "a node counts misses only of keys that had a value once",
        (Patch(MissCounts, "count", _never_written_left_out),), _many_read,
    ),
    Bug(
        "misses of a prefix that loses its row are forgotten", "I20",
        "what was counted by prefix goes with the row of the prefix, and is in no other",
        (Patch(MissCounts, "_demote", _forgotten),), _many_read,
    ),
    Bug(
        "a hot key takes over the reads of another", "I20",
        "a key that takes over a counter reports the inherited count as its own reads",
        (Patch(SpaceSaving, "add", _sure),), _many_read,
    ),
)  # fmt: skip
"""Bugs in reports."""
