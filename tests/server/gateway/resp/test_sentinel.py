"""Sentinel on real nodes."""

import pytest
import redis

from dynacache.cli import main
from tests.processes.nodes import HOST, free_ports, nodes_in, until
from tests.server.gateway.resp.link import Link, error_of

pytestmark = [pytest.mark.slow, pytest.mark.processes]


def _knows_all(link):
    others = link("SENTINEL SENTINELS mymaster")
    return not error_of(link("PING")) and isinstance(others, list) and len(others) == 3


def test_a_client_and_a_subscriber_learn_of_a_stop_and_of_a_crash(tmp_path):
    ports = free_ports(8)
    native_ports, resp_ports = ports[:4], ports[4:]
    seeds = ",".join(f"{HOST}:{port}" for port in native_ports)
    with nodes_in(tmp_path) as nodes:
        running = {
            resp: nodes.start(port, "--founders=4", f"--seed={seeds}", f"--resp-port={resp}", f"--zone=zone{resp}")
            for port, resp in zip(native_ports, resp_ports, strict=True)
        }
        for node in running.values():
            until(lambda node=node: node.log("node.serving"), 60, "the node serves")
        stopped, killed, *_, last = resp_ports
        sentinel = redis.Sentinel([(HOST, port) for port in resp_ports], min_other_sentinels=1)
        with sentinel, Link(last) as link:
            for port in (stopped, last):
                with Link(port) as asking:
                    until(lambda asking=asking: _knows_all(asking), 60, "the sentinels know each other")
            assert sentinel.discover_master("mymaster") == (HOST, stopped)
            link("SUBSCRIBE +switch-master")
            for port, end in ((stopped, running[stopped].terminate), (killed, running[killed].kill)):
                end()
                payload = f"mymaster {HOST} {port} {HOST} {last}".encode()
                assert link.read() == [b"message", b"+switch-master", payload]
                assert sentinel.discover_master("mymaster") != (HOST, port)


class AskAgain(redis.SentinelManagedSSLConnection):
    """As in the guide."""

    def _connect(self):
        self.host, self.port = self.connection_pool.get_master_address()
        return super()._connect()


def test_a_client_with_tls_and_a_token_finds_a_node_and_keeps_its_role(tmp_path, capsys):
    port, resp_port = free_ports(2)
    secret, tokens = tmp_path / "secret", tmp_path / "tokens.toml"
    secret.write_text("a secret of the test's own node")
    assert main(["tls", "init", "localhost", f"--directory={tmp_path}"]) == 0
    capsys.readouterr()
    assert main(["tokens", "create", "reader", "--role=read", f"--file={tokens}"]) == 0
    token = capsys.readouterr().out.split()[-1]
    files = {"cert": "localhost.pem", "key": "localhost-key.pem", "ca": "ca.pem"}
    flags = [f"--tls-{name}={tmp_path / file}" for name, file in files.items()]
    flags += [f"--secret-file={secret}", f"--tokens-file={tokens}", "--advertise-host=localhost"]
    with nodes_in(tmp_path) as nodes:
        node = nodes.start(port, "--founders=1", f"--resp-port={resp_port}", *flags)
        until(lambda: node.log("node.serving"), 60, "the node serves")
        options = {"password": token, "ssl": True, "ssl_ca_certs": str(tmp_path / "ca.pem")}
        with (
            redis.Sentinel([("localhost", resp_port)], sentinel_kwargs=options) as sentinel,
            sentinel.master_for("mymaster", connection_class=AskAgain, **options) as client,
        ):
            assert sentinel.discover_master("mymaster") == ("localhost", resp_port)
            assert client.get("key") is None
            with pytest.raises(redis.exceptions.NoPermissionError):
                client.set("key", 1)
