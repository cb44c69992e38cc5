"""Planted bugs in the rules that let a key's first owner answer alone."""

from collections.abc import Callable
from typing import Any

from dynacache.coordinator.read.reader import Reader
from dynacache.coordinator.write.quorum import Quorum

from ..runner.run import Scenario
from .bug import Bug, Patch, Script


def _any_quorum(original: Callable[..., None]) -> Callable[..., None]:
    def init(self: Quorum, *given: Any) -> None:
        original(self, *given)
        self.first = None

    return init


def _through_the_second() -> Scenario:
    """The second owner coordinates a write, and the third answers sooner than the first."""
    script = Script.of()
    script.fault(12.0, "delay", node=script.owners()[0], extra_s=0.04, duration_s=2.0)
    script.set(13.0, owner=1)
    return script.scenario()


def _evicted_by_the_first() -> Scenario:
    """The first owner of some hot keys is short of memory for a moment, and the others keep them."""
    script = Script.of(storage_limit_bytes=2_000_000, partition_count=16)
    owners = script.owners()
    for index, key in enumerate(script.keys_of(owners, 12)):
        script.set(0.2 + index / 20, key=key, size=40_000)
        for step in range(14):
            script.get(1.0 + step + index / 100, key=key, level=1, full=False)
    script.fault(10.2, "memory", node=owners[0], limit_bytes=200_000, duration_s=3.0)
    return script.scenario()


BUGS = (
    Bug(
        "an evicted key is missed alone", "I23",
        "a first owner answers a miss alone although it remembers evicting the key",
        (Patch(Reader, "misses_alone", lambda original: lambda self, route, partition, key: route.leads),),
        _evicted_by_the_first, lambda scenario: scenario.options.hot_keys > 0,
    ),
    Bug(
        "the first owner is not awaited", "I24",
        "a write at quorum is acknowledged by any two owners",
        (Patch(Quorum, "__init__", _any_quorum), Patch(Quorum, "rank", lambda original: lambda *_: None)),
        _through_the_second,
        lambda scenario: scenario.options.stray_share > 0,
    ),
)  # fmt: skip
