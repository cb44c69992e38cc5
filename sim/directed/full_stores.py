"""Scenarios in which the stores are full of cached pages."""

from typing import Any, Final

from ..runner.run import Scenario
from .script import Script

FULL: Final[dict[str, Any]] = {
    "partition_count": 16,
    "storage_limit_bytes": 160_000,
    "ghost_share": 0.05,  # three for each partition
    "fsync": "everysec",
    "compact_above_bytes": 1024 * 1024,
}
PAGES: Final = 240
_PAGE_BYTES: Final = 1_000


def write_pages(script: Script, at_s: float, count: int = PAGES, **given: Any) -> None:
    """Add sets of different keys. The default count is more than a store holds."""
    for number in range(count):
        script.set(at_s + number / 200, key=b"page%d" % number, size=_PAGE_BYTES, **given)


def refill_of_a_smaller_store(seed: int = 1) -> Scenario:
    """A state transfer brings more ghosts than fit, and values of which the store keeps only a ghost."""
    script = Script.of(seed=seed, **(FULL | {"fsync": ""}))
    write_pages(script, 0.2)
    script.fault(2.0, "crash", node="n1", down_s=0.5)
    script.fault(4.0, "memory", node="n1", limit_bytes=100_000, duration_s=10.0)
    return script.scenario(14.0)
