"""An acknowledged invalidation survives a power cut once the fsync policy's window has passed."""

import pytest

from tests.core.persistence.clusters import start


@pytest.mark.slow
@pytest.mark.parametrize(("fsync", "window_s"), [("always", 0.0), ("everysec", 2.0)])
def test_a_pattern_invalidation_survives_a_power_cut(fsync, window_s):
    cluster = start(fsync)
    cache = cluster.client()
    cache.set_many({"k1": 1, "kept": 2}, level="all")
    cluster.advance(2)
    cache.invalidate_pattern("k?")
    cluster.advance(window_s)
    cluster.fault("power", down_s=1.0)
    cluster.settle()
    assert cache.get_many(["k1", "kept"], level="all") == {"kept": 2}
