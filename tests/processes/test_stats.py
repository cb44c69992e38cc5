"""A secret rotation in `cluster status`, on real nodes with all three protocols."""

import json

import pytest

from dynacache.cli import main
from tests.processes.nodes import HOST, founding, free_ports, until
from tests.server.gateway.resp.link import Link, port_of
from tests.server.gateway.web import Web

pytestmark = [pytest.mark.processes, pytest.mark.slow]

OLD, NEW = "the-old-secret-of-this-test", "the-new-secret-of-this-test"


@pytest.fixture
def ask(capsys):
    def run(port, *words):
        assert main([*words, "--server", f"{HOST}:{port}", "--output", "json"]) == 0
        return json.loads(capsys.readouterr().out)

    return run


def test_the_status_counts_the_users_of_the_old_secret(nodes, ask, tmp_path):
    path = tmp_path / "secret"
    path.write_text(f"{OLD}\naccept {NEW}\n")
    (tmp_path / "new").write_text(NEW)
    ports = free_ports(2)
    options = ("--secret-file", str(path), "--http-port", "0", "--resp-port", "0")
    first, second = (nodes.start(port, *founding(ports, port), *options) for port in ports)
    until(lambda: first.log("node.serving") and second.log("node.serving"), 60, "both serve")
    web = Web.of(first, authorization=f"Bearer {OLD}")

    def rotation():
        return ask(first.port, "cluster", "status", "--secret-file", str(tmp_path / "new"))["secret_rotation"]

    with Link(port_of(second)) as link:
        link("AUTH", OLD)
        web("GET", "/api/v1/cluster")  # the gateway's own client connects
        path.write_text(f"{NEW}\naccept {OLD}\n")
        until(lambda: first.log("credentials.reloaded") and second.log("credentials.reloaded"), 30, "step 2")
        until(lambda: rotation()["connections_by_host"] == {HOST: 1}, 60, "only the Redis client is left", 0.5)
    until(lambda: rotation()["connections"] == 0, 30, "it has gone", 0.2)
    web("GET", "/cache/k")
    assert rotation()["recent_logins"] == [HOST]
    path.write_text(NEW)
    until(lambda: rotation() is None, 30, "the rotation is over", 0.2)
