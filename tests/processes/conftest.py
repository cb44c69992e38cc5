"""Fixtures for tests with real node processes."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.processes.nodes import HOST, Nodes, free_ports, nodes_in

FOLDER = Path(__file__).parent
LIMIT_S = 300
"""Real processes wait for each other, and each start takes seconds on a slow machine."""
SAID = "said aloud"


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Give these tests a longer timeout."""
    for item in items:
        if FOLDER in item.path.parents:
            item.add_marker(pytest.mark.timeout(LIMIT_S))


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    """A place to start nodes from; none outlives the test."""
    with nodes_in(tmp_path) as made:
        yield made


@pytest.fixture(scope="package")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[str]]:
    """The addresses of a three-node cluster with key events, shared by the tests that leave its nodes alone."""
    with nodes_in(tmp_path_factory.mktemp("shared")) as shared:
        yield [f"{HOST}:{node.port}" for node in shared.found(free_ports(3), "--set", "observability.key_events=true")]


@pytest.fixture
def say_aloud(request: pytest.FixtureRequest) -> Callable[[str], None]:
    """Says a sentence in the summary of the run; it travels with the test's reports, as the test may be a worker's."""
    return lambda text: request.node.user_properties.append((SAID, f"{request.node.name}: {text}"))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print what tests said aloud."""
    reports = [report for reports in terminalreporter.stats.values() for report in reports]
    for report in reports:
        if getattr(report, "when", None) == "teardown":
            for name, text in report.user_properties:
                if name == SAID:
                    terminalreporter.write_line(f"SAID {text}")
