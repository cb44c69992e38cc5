"""Fixtures for tests of real nodes with HTTP on."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.processes.nodes import Nodes, Process, free_ports, nodes_in
from tests.server.gateway.web import Web


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run the gateway's tests last, because their shared nodes run until the end."""
    items.sort(key=lambda item: item.nodeid.startswith("tests/server/gateway/"))


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    """A place to start nodes from; none outlives the test."""
    with nodes_in(tmp_path) as made:
        yield made


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Process]]:
    """Three nodes, shared by the tests that leave them running."""
    with nodes_in(tmp_path_factory.mktemp("gateway")) as shared:
        processes = shared.found(free_ports(3), "--http-port", "0")
        yield processes
        assert [
            line for process in processes for line in process.log("http.failed") + process.log("message.failed")
        ] == []


@pytest.fixture
def web(cluster: list[Process]) -> Web:
    """The HTTP port of the shared cluster's first node."""
    return Web.of(cluster[0])
