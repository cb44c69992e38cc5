"""Each cluster in the manual's table of features has the feature that its row names."""

import pytest

from docs.measure.features import FEATURES, PLAIN, measure_feature, started
from dynacache.cli.bench.options import BenchOptions
from dynacache.common.extensions.loading import build_name

pytestmark = [pytest.mark.processes, pytest.mark.slow]
SMALL = BenchOptions(nodes=1, rounds=1, seconds=0.5, keys=100, connections=2, rate=(200,), read_level="one")


@pytest.mark.parametrize("name", FEATURES)
def test_a_cluster_has_its_feature_and_no_other(name):
    with started(SMALL, FEATURES[name]) as (cluster, job), cluster.connect(30.0) as cache:
        statistics = cache.report("statistics")
        build = cache.report("node")["build"]
    assert bool(job.tls_ca) == ("TLS" in name)
    assert bool(statistics.get("disk_log_bytes")) == ("fsync" in name)
    assert bool(statistics.get("strong_operations")) == ("Strong" in name)
    assert build == ("python" if "Pure" in name else build_name())


def test_a_feature_is_measured_beside_a_plain_cluster():
    for rounds in measure_feature(SMALL, "TLS"):
        assert list(rounds) == ["TLS", PLAIN]
        assert all(figure > 0 for (figure,) in rounds.values())
