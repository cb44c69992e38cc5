"""How long an HTTP connection may wait between requests, and within one."""

import socket
from unittest.mock import patch

import pytest

from tests.server import lockstep
from tests.server.gateway.exchanges import request
from tests.server.gateway.services import serve_all_protocols

pytestmark = pytest.mark.xdist_group("idle http")

GET = request("GET /cache/key")


@pytest.fixture(scope="module")
def cluster():
    with patch.object(lockstep, "serve", serve_all_protocols), lockstep.lockstep(1) as (cluster, _):
        yield cluster


def closed_after_s(cluster, sent_by_second):
    (server,) = cluster.servers
    connections = server.loop.transport.by_number.values()
    with socket.create_connection(server.services[0].address, 30) as stream:
        while not (found := [each for each in connections if each.address == stream.getsockname()]):
            cluster.pump()
        (connection,) = found
        for second in range(200):
            data = sent_by_second.get(second, b"")
            expected_bytes = connection.traffic.received_bytes + len(data)
            stream.sendall(data)
            while connection.traffic.received_bytes < expected_bytes:
                cluster.pump()
            connection.dialect.overdue(connection.opened_s + second)
            if not connection.open:
                return pytest.approx(second, abs=1)
    return None


@pytest.mark.parametrize(("sent", "limit_s"), [({}, 75), ({0: GET}, 75), ({0: GET, 70: GET}, 145)])
def test_an_idle_connection_outlasts_a_minute(cluster, sent, limit_s):
    assert closed_after_s(cluster, sent) == limit_s


@pytest.mark.parametrize("sent", [{40: GET[:5]}, {0: GET, 40: GET[:5], 45: GET[5:9]}, {40: GET + GET[:5]}])
def test_a_request_has_ten_seconds_from_its_first_byte(cluster, sent):
    assert closed_after_s(cluster, sent) == 50


def test_idle_connections_close_sooner_when_connections_run_short(cluster):
    with patch.object(cluster.servers[0].loop.transport.capacity.http, "limit", 2):
        assert closed_after_s(cluster, {0: GET}) == 10
