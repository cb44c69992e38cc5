"""A cluster that retires invalidation markers early."""

from dynacache.config import Config, CoordinationConfig
from tests.fake_cluster import FakeCluster

LIMIT = 8
RETIRE_S = 9.0
"""Long enough for markers to settle and be retired."""


def small(size: int = 3, copies: int = 3) -> FakeCluster:
    limits = CoordinationConfig(tag_epochs_limit=LIMIT, prefix_epochs_limit=LIMIT, pattern_epochs_limit=4 * LIMIT)
    return FakeCluster(size, Config(coordination=limits), copies=copies)
