"""Invalidating a version leaves later writes alone, in every mode."""

import pytest

from tests.strong.nodes import Nodes


@pytest.mark.parametrize("mode", ["causal", "last_write_wins"])
def test_a_write_after_the_version_has_expired_stays(mode):
    nodes = Nodes(3)
    cache = nodes.on("n1")
    cache.configure({"mode": mode})
    cache.set("k", "old", ttl=1)
    old = cache.fetch("k").version
    nodes.run(3.0)
    cache.set("k", "later")
    cache.invalidate_version("k", old)
    assert [nodes.on(name).get("k", level="all") for name in nodes.nodes] == ["later"] * 3
    cache.invalidate_version("k", cache.fetch("k").version)
    assert cache.get("k", level="all") is None
