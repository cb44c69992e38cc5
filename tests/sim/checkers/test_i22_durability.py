"""I22 on whole runs: what a restart may change."""

import pytest

from dynacache.core.persistence.core import PersistentNode
from sim.directed.script import Script
from sim.recording.history import StoreCause
from sim.runner.run import run_scenario


def test_a_value_that_expires_into_a_tombstone_while_loading_is_not_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    """A store that fills up while it loads expires entries to make room. Here every store does."""
    load = PersistentNode.start

    def load_and_expire(self, stored):
        yield from load(self, stored)
        self.node.engine.cleanup.sweep(self.node.turn.now_ms)

    monkeypatch.setattr(PersistentNode, "start", load_and_expire)
    script = Script.of(fsync="always")
    script.set(0.5)
    script.set(1.0, ttl_s=1.0)
    script.fault(1.5, "power", down_s=6.0)
    result = run_scenario(script.scenario(9.0), keep=True)
    assert (result.verdict, result.violations) == ("held", ())
    assert StoreCause.LOST not in {each.cause for each in result.evidence.store_events}
