"""The files in docs/monitoring/ work with a real Prometheus and a real cluster."""

import contextlib
import json
import math
import re
import shutil
import subprocess
import sys
from urllib.parse import urlencode

import pytest

from dynacache import Client
from dynacache.harness.processes import ProcessGroup
from tests.gateway.web import Web
from tests.processes.nodes import HOST, ROOT, free_ports, until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

FILES = ROOT / "docs/monitoring"


def promtool(paths, command, text=b""):
    ran = subprocess.run([paths["promtool"], *command.split()], input=text, cwd=FILES, capture_output=True, check=False)
    assert ran.returncode == 0, (ran.stdout + ran.stderr).decode()


@pytest.mark.parametrize("command", ["check config --lint-fatal prometheus.yml", "test rules alerts.test.yml"])
def test_promtool_accepts_the_files(prometheus_paths, command):
    promtool(prometheus_paths, command)


@pytest.fixture
def prometheus(prometheus_paths, cluster, tmp_path):
    """A Prometheus server with the example configuration, pointed at the shared cluster."""
    targets = json.dumps([f"{HOST}:{Web.of(process).port}" for process in cluster])
    config, count = re.subn(r"targets: .*", f"targets: {targets}", (FILES / "prometheus.yml").read_text())
    assert count == 1
    (tmp_path / "prometheus.yml").write_text(config.replace("15s", "2s"))
    shutil.copy(FILES / "alerts.yml", tmp_path)
    [port] = free_ports(1)
    options = [f"--config.file={tmp_path}/prometheus.yml", f"--storage.tsdb.path={tmp_path}/data"]
    with ProcessGroup() as group:
        group.start("prometheus", [prometheus_paths["prometheus"], *options, f"--web.listen-address={HOST}:{port}"])
        yield Web(port)


def query(prometheus, expression):
    """Return the values of a query that are numbers; none while Prometheus starts."""
    with contextlib.suppress(ConnectionError):
        reply = prometheus("GET", "/api/v1/query?" + urlencode({"query": expression}))
        if reply.status != 503:
            assert reply.status == 200, reply.body
            values = [float(series["value"][1]) for series in reply.json["data"]["result"]]
            return [value for value in values if not math.isnan(value)]
    return []


def test_prometheus_scrapes_a_cluster_and_every_grafana_query_returns_data(
    prometheus, prometheus_paths, cluster, tmp_path
):
    backup = ["backup", "create", str(tmp_path / "backups"), "--server", f"{HOST}:{cluster[0].port}"]
    subprocess.run([sys.executable, "-m", "dynacache", *backup], check=True, capture_output=True)
    dashboard = json.loads((FILES / "grafana.json").read_text())
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
    empty = [each.replace("$__rate_interval", "1m").replace("$instance", ".+") for each in queries]
    assert empty
    with Client(f"{HOST}:{cluster[0].port}", timeout=30) as client:

        def all_have_data():
            client.namespace("scraped").set("k", 1)
            assert [client.namespace("scraped").get(key) for key in ("k", "absent")] == [1, None]
            while empty and query(prometheus, empty[-1]):
                empty.pop()
            return not empty

        until(all_have_data, 120, "every query returns data")
    until(lambda: query(prometheus, "up") == [1, 1, 1], 60, "every node is scraped")
    metric, label = re.fullmatch(r"label_values\((.*), (.*)\)", dashboard["templating"]["list"][1]["query"]).groups()
    assert len(query(prometheus, f"count by ({label}) ({metric})")) == 3

    def health():
        return {rule["health"] for rule in prometheus("GET", "/api/v1/rules").json["data"]["groups"][0]["rules"]}

    until(lambda: health() == {"ok"}, 60, "every rule is evaluated")
    for process in cluster:
        promtool(prometheus_paths, "check metrics", Web.of(process)("GET", "/metrics").body)
