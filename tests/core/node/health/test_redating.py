"""An invalidation that a wrong clock has dated survives the clean-up, and spares the writes that followed it."""

import pytest

from dynacache.common.wire.marker_names import FLUSH
from dynacache.common.wire.messages import DONE, GET, INVALIDATE, MISS
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


@pytest.mark.slow
def test_an_invalidation_at_level_one_is_repeated_with_its_true_date():
    cluster = FakeCluster()
    cluster.ask("n1", set_message(b"before", b"old", level=Level.ALL))
    cluster.cut_link("n1", "n2")
    cluster.cut_link("n1", "n3")
    cluster.wall_offset_ms["n1"] = 3_600_000
    cluster.run(3)
    assert cluster.ask("n1", [INVALIDATE, FLUSH, b"", b"", Level.ONE], 2)[0] == DONE
    cluster.ask("n2", set_message(b"after", b"new"), 2)
    cluster.heal()
    cluster.run(2)
    cluster.wall_offset_ms["n1"] = 0
    cluster.run(12)
    for name in cluster.nodes:
        assert cluster.ask(name, [GET, b"before"])[0] == MISS
        assert cluster.ask(name, [GET, b"after"]).payload == b"new"
