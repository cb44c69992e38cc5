"""Planted bugs in the rules that let a key's first owner answer alone."""

from dynacache.coordinator.write.group import WriteGroup

from ..runner.run import Scenario
from .bug import Bug, Patch, Script


def _through_the_second() -> Scenario:
    """The second owner coordinates a write, and the third answers sooner than the first."""
    script = Script.of()
    script.fault(12.0, "delay", node=script.owners()[0], extra_s=0.04, duration_s=2.0)
    script.set(13.0, owner=1)
    return script.scenario()


BUGS = (
    Bug(
        "the first owner is not awaited", "I24",
        "a write at quorum is acknowledged by any two owners",
        (Patch(WriteGroup, "_await_first", lambda original: lambda self: None),), _through_the_second,
        lambda scenario: scenario.options.stray_share > 0,
    ),
)  # fmt: skip
