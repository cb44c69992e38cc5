"""What a node does with SIGHUP, and with settings that do not have the effect that their author meant."""

import signal

import pytest

from tests.processes.nodes import free_ports, until

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("workers", [(), ("--workers", "1")])
def test_sighup_reloads_the_files_and_warnings_come_once(nodes, tmp_path, monkeypatch, workers):
    monkeypatch.setenv("DYNACACHE_DATADIR", str(tmp_path / "data"))
    (tmp_path / "secret").write_text("hush\n")
    (tmp_path / "tokens").touch()
    files = ("--secret-file", str(tmp_path / "secret"), "--tokens-file", str(tmp_path / "tokens"))
    node = nodes.start(0, "--founders", "1", *files, *workers)
    until(lambda: node.log("node.serving"), 60, "the node serves")
    node.popen.send_signal(signal.SIGHUP)
    until(lambda: len(node.log("credentials.reloaded")) == 2, 60, "the first reload")
    node.popen.send_signal(signal.SIGHUP)
    until(lambda: len(node.log("credentials.reloaded")) == 4, 60, "the second reload")
    node.terminate()
    assert node.exit_code() == 0
    assert [line["signal"] for line in node.log("node.signal")] == ["SIGHUP", "SIGHUP", "SIGTERM"]
    assert [line["variable"] for line in node.log("config.unknown_variable")] == ["DYNACACHE_DATADIR"]


def test_a_node_warns_that_it_keeps_its_first_zone(nodes, tmp_path):
    (port,) = free_ports(1)

    def warnings_in(zone):
        node = nodes.start(port, "--founders=1", "--machine=m", f"--zone={zone}", f"--data-dir={tmp_path / 'data'}")
        until(lambda: node.log("node.serving"), 60, "the node serves")
        node.terminate()
        assert node.exit_code() == 0
        return [(line["configured"], line["in_ring"]) for line in node.log("node.zone_ignored")]

    assert warnings_in("a") == []
    assert warnings_in("b") == [("b", "a")]
