"""Invalid bootstrap and placement settings are refused, naming the value."""

from typing import Any

import pytest

from dynacache.config.cluster import ClusterConfig
from dynacache.errors import InvalidOption


@pytest.mark.parametrize("seeds", ["a:1 b,[::1]:7", ["a:1, b", "::1:7"], ("dynacache://a:1,b,[::1]:7",)])
def test_seeds_are_normalised(seeds):
    assert ClusterConfig(seeds=seeds).seeds == ("a:1", "b:7400", "[::1]:7")


@pytest.mark.parametrize(
    "options",
    [
        *({"founders": 0}, {"partition_count": 1000}, {"partition_count": 8}, {"replication_factor": 0}),
        *({"seeds": ["x:y"]}, {"auto_remove_after_s": -1.0}, {"join_undo_after_s": float("nan")}),
        {"change_interval_s": -0.1},
    ],
)
def test_what_cannot_work_is_refused(options: dict[str, Any]) -> None:
    with pytest.raises(InvalidOption, match=next(iter(options))):
        ClusterConfig(**options)
