"""Three nodes with the Redis listener, shared by the tests that leave them running."""

import contextlib

import pytest

import dynacache
from dynacache.cli.bench.redis_servers import start_server
from dynacache.cli.harness.processes import ProcessGroup
from tests.processes.nodes import HOST, PATIENT_NODE, free_ports, nodes_in
from tests.server.gateway.resp.link import OK, Link, port_of


@pytest.fixture(scope="session")
def resp_cluster(tmp_path_factory):
    with nodes_in(tmp_path_factory.mktemp("resp")) as shared:
        processes = shared.found(free_ports(3), "--resp-port", "0", *PATIENT_NODE)
        yield processes
        assert [(process.popen.poll(), process.said()) for process in processes] == [(None, "")] * 3
        assert [line for process in processes for line in process.log("message.failed")] == []


@pytest.fixture(scope="session")
def ports(resp_cluster):
    return [port_of(process) for process in resp_cluster]


@pytest.fixture(scope="module")
def redis_port(redis_server_path):
    with ProcessGroup() as group:
        (port,) = free_ports(1)
        start_server(group, port, "--hz", "200")  # blocking commands time out on time
        yield port


@pytest.fixture
def connect(ports):
    """Open a link to a node of the shared cluster, whose database 0 starts empty."""
    with contextlib.ExitStack() as links:

        def connect(node=0, protocol=2):
            return links.enter_context(Link(ports[node], protocol))

        assert connect()("FLUSHDB") == OK
        yield connect


@pytest.fixture
def link(connect):
    return connect()


@pytest.fixture
def cache(resp_cluster):
    with dynacache.Client(f"{HOST}:{resp_cluster[0].port}", timeout=30) as client:
        yield client
