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
from dynacache.cli import main
from dynacache.cli.harness.processes import ProcessGroup
from tests.processes.nodes import HOST, ROOT, free_ports, until
from tests.server.gateway.limits import SMALL_VALUES, meet_limits
from tests.server.gateway.resp.link import Link, port_of
from tests.server.gateway.web import Web

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

FILES = ROOT / "docs/monitoring"
DASHBOARD = json.loads((FILES / "grafana.json").read_text())
SECRET = "3f1c9a7e5b2d48c6a0e1f7b9d3c5a8e2"


def promtool(paths, command, text=b"", folder=FILES):
    ran = subprocess.run(
        [paths["promtool"], *command.split()], input=text, cwd=folder, capture_output=True, check=False
    )
    assert ran.returncode == 0, (ran.stdout + ran.stderr).decode()


def test_promtool_accepts_the_files(prometheus_paths, tmp_path):
    shutil.copytree(FILES, tmp_path, dirs_exist_ok=True)
    for name in ("dynacache-token", "dynacache-ca.pem"):
        (tmp_path / name).touch()
    promtool(prometheus_paths, "check config --lint-fatal prometheus.yml", folder=tmp_path)
    promtool(prometheus_paths, "test rules alerts.test.yml")


def test_the_stat_panels_ask_for_the_present_and_every_query_for_one_cluster():
    for panel in DASHBOARD["panels"]:
        for target in panel["targets"]:
            assert target.get("instant", False) == (panel["type"] == "stat"), panel["title"]
            selectors = re.findall(r"\{.*?\}", target["expr"])
            assert selectors
            assert all('job=~"$job' in each for each in selectors), panel["title"]


def example(processes, *, is_secure):
    """Return the example configuration for these nodes, edited as its comments say."""
    targets = json.dumps([f"{HOST}:{Web.of(process).port}" for process in processes])
    config, count = re.subn(r"targets: .*", f"targets: {targets}", (FILES / "prometheus.yml").read_text())
    assert count == 1
    return config if is_secure else re.sub(r" +(authorization|scheme|tls_config): .*\n", "", config)


@contextlib.contextmanager
def prometheus_with(paths, config, folder):
    """Run Prometheus with the example rules, at a faster pace."""
    (folder / "prometheus.yml").write_text(config.replace("15s", "2s"))
    (folder / "alerts.yml").write_text((FILES / "alerts.yml").read_text().replace("for: 2m", "for: 0s"))
    [port] = free_ports(1)
    options = [f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/data"]
    with ProcessGroup() as group:
        group.start("prometheus", [paths["prometheus"], *options, f"--web.listen-address={HOST}:{port}"])
        yield Web(port)


@pytest.fixture
def prometheus(prometheus_paths, cluster, tmp_path):
    """A Prometheus server with the example configuration, pointed at the shared cluster."""
    with prometheus_with(prometheus_paths, example(cluster, is_secure=False), tmp_path) as server:
        yield server


def filled(expression, job="dynacache"):
    """Replace the variables as Grafana does."""
    return expression.replace("$__rate_interval", "1m").replace("$instance", ".+").replace("$job", job)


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
    empty = [filled(target["expr"]) for panel in DASHBOARD["panels"] for target in panel["targets"]]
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
    for variable, count in zip(DASHBOARD["templating"]["list"][1:], (1, 3), strict=True):
        metric, label = re.fullmatch(r"label_values\((.*), (.*)\)", filled(variable["query"])).groups()
        assert len(query(prometheus, f"count by ({label}) ({metric})")) == count

    def health():
        return {rule["health"] for rule in prometheus("GET", "/api/v1/rules").json["data"]["groups"][0]["rules"]}

    until(lambda: health() == {"ok"}, 60, "every rule is evaluated")
    for process in cluster:
        promtool(prometheus_paths, "check metrics", Web.of(process)("GET", "/metrics").body)


def test_prometheus_raises_a_size_limit(prometheus_paths, nodes, tmp_path):
    (node,) = nodes.found(free_ports(1), "--http-port", "0", "--resp-port", "0", *SMALL_VALUES)
    firing = 'ALERTS{alertname="DynacacheSizeLimit",alertstate="firing"}'
    with prometheus_with(prometheus_paths, example([node], is_secure=False), tmp_path) as prometheus:
        until(lambda: query(prometheus, "dynacache_collections_nearly_full") == [0], 90, "the node is scraped")
        assert query(prometheus, firing) == []
        with Link(port_of(node)) as link:
            meet_limits(link)
        until(lambda: query(prometheus, firing), 60, "the rule fires")


def test_prometheus_follows_a_secure_node_through_a_secret_rotation_a_drain_and_its_death(
    prometheus_paths, cluster, nodes, tmp_path, capsys
):
    assert main(["tls", "init", HOST, "--directory", str(tmp_path)]) == 0
    secret = tmp_path / "secret"
    secret.write_text(f"{SECRET}\n")
    access = ["--secret-file", str(secret), "--tls-ca", f"{tmp_path}/ca.pem"]
    identity = ["--tls-cert", f"{tmp_path}/{HOST}.pem", "--tls-key", f"{tmp_path}/{HOST}-key.pem"]
    node = nodes.start(*free_ports(1), "--founders", "1", "--http-port", "0", *access, *identity)
    until(lambda: node.log("node.serving"), 60, "the node serves")
    access += ["--server", f"{HOST}:{node.port}", "--timeout", "30"]
    capsys.readouterr()
    assert main(["tokens", "create", "prometheus", "--role", "read", "--namespace", "unused", *access]) == 0
    (tmp_path / "dynacache-token").write_text(capsys.readouterr().out)
    shutil.copy(tmp_path / "ca.pem", tmp_path / "dynacache-ca.pem")
    other = example(cluster, is_secure=False).partition("scrape_configs:\n")[2]
    config = example([node], is_secure=True) + other.replace("job_name: dynacache", "job_name: dynacache-other")
    stats = {panel["title"]: panel["targets"][0]["expr"] for panel in DASHBOARD["panels"] if panel["type"] == "stat"}

    with prometheus_with(prometheus_paths, config, tmp_path) as prometheus:

        def shown(title, job="dynacache"):
            return query(prometheus, filled(stats[title], job))

        def fires(name):
            return query(prometheus, f'ALERTS{{alertname="Dynacache{name}",alertstate="firing",job="dynacache"}}')

        until(lambda: shown("Nodes ready") == [1], 90, "the node is scraped")
        until(lambda: shown("Nodes ready", "dynacache-other") == [3], 60, "the other cluster is counted apart")

        secret.write_text(f"{SECRET}\naccept {SECRET[::-1]}\n")
        until(lambda: node.log("credentials.reloaded"), 60, "the node accepts both secrets")
        assert main(["cluster", "drain", f"{HOST}:{node.port}", *access]) == 0
        until(lambda: fires("NodeNotReady"), 60, "the drain is scraped and noticed")
        assert shown("Nodes ready") == [0]
        until(lambda: shown("Active alerts") == [1], 60, "it is the only alert")

        node.kill()
        until(lambda: fires("ScrapeFailed") and not fires("NodeNotReady"), 60, "the death is noticed")
        until(lambda: [shown(title) for title in stats] == [[0], [1], [0], []], 20, "the panels show the outage")
        until(lambda: shown("Nodes ready", "dynacache-other") == [3], 60, "the other cluster is not affected")
