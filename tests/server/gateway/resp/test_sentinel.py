"""Sentinel on real nodes."""

import pytest
import redis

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
