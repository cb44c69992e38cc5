"""One cluster with TLS for all tests that leave it running."""

import contextlib

import pytest

from tests.processes.nodes import nodes_in
from tests.processes.security.secured import Secured


@pytest.fixture(scope="session")
def secured(tmp_path_factory):
    with nodes_in(tmp_path_factory.mktemp("secured")) as nodes, contextlib.closing(Secured(nodes)) as cluster:
        cluster.start(0, 1, 2)
        yield cluster
        for process in cluster.running.values():
            assert (process.popen.poll(), process.said(), process.log("http.failed")) == (None, "", [])
