"""Planted bugs that break the linearizability of level ``strong`` (I6)."""

from dynacache.types import Level

from ..runner.run import Scenario
from .answers import WITHOUT_READ, skewed_sets
from .bug import Bug

__all__ = ["BUGS"]

_STRONG = Level.STRONG.value


def _draws_strong(scenario: Scenario) -> bool:
    return scenario.options.strong_per_s > 0


BUGS = (
    Bug(
        "strong writes do not read first", "I6",
        "a write at strong supersedes only what its coordinator holds",
        (WITHOUT_READ,), lambda: skewed_sets(_STRONG, strong_per_s=1.0), _draws_strong,
    ),
)  # fmt: skip
"""Bugs in the two phases of a strong operation."""
