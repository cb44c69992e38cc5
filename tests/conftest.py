"""Settings and fixtures that every test may use.

Property tests are derandomised, so that a run in CI says the same as a run at home; `HYPOTHESIS_PROFILE=explore` looks
further, with fresh seeds. What a test needs from the machine is a fixture here: missing, the test is skipped with the
reason in pytest's summary, or fails where `DYNACACHE_TEST_REQUIRE` names it, as it does in CI.
"""

import gc
import os
import re
import shutil
import socket
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from dynacache.cli.harness import processes
from dynacache.client.io.monitor import Monitor
from dynacache.client.io.pinger import Prober
from dynacache.common.extensions import loading

pytest_plugins = ["pytester", "tests.cpu_times", "tests.early_failures", "tests.sample", "tests.smoke"]

settings.register_profile("default", deadline=None, derandomize=True, max_examples=100, print_blob=True)
settings.register_profile(
    "explore", deadline=None, max_examples=2000, print_blob=True, suppress_health_check=[HealthCheck.too_slow]
)
settings.register_profile("background", settings.get_profile("default"), suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("sample", settings.get_profile("background"), max_examples=25)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "default"))

# The developer's own settings must not reach the commands and nodes under test.
for _name in list(os.environ):
    if _name.startswith("DYNACACHE_") and not _name.startswith(("DYNACACHE_TEST_", "DYNACACHE_COMPILED")):
        del os.environ[_name]

_LACKS_BINARIES = loading.slow_build_warning() is not None
if _LACKS_BINARIES:  # or else every node would warn; the summary does so instead
    os.environ[loading.VARIABLE] = loading.Mode.OFF.value

gc.set_threshold(20_000, 20, 20)
"""With nearly ten thousand tests in memory, an eighth of all processor time went into the search for garbage."""

_WORKER = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
processes.PORTS = processes.PORTS[_WORKER :: int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))]
"""Workers choose from different ports: one whose node was just killed, or is yet to start, looks free to others."""

_CORE_FOLDERS = (
    *(f"tests/common/{name}/" for name in ("datatypes", "placement", "versioning")),
    *(f"tests/core/{name}/" for name in ("datatypes", "metadata", "placement", "versioning")),
    *(f"tests/core/{name}/" for name in ("cluster", "coordinator", "node", "redis", "repair", "storage")),
    "tests/sim/",
)
_REAL_TIME_MODULES = {"socket", "subprocess", "threading", "time"}


def pytest_report_header() -> str:
    """Name the build under test."""
    return f"dynacache build: {loading.build_name()}"


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Warn where even a quiet run shows it, because a pass says nothing about an edit to a compiled module."""
    if _LACKS_BINARIES:
        terminalreporter.section("tested as pure Python", red=True, bold=True)
        terminalreporter.line("The compiled modules are missing or outdated. Run `just build` to test them.")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Spare each worker the import of files in which the Justfile's marker expressions can select nothing."""
    if not collection_path.match("test_*.py"):
        return None
    source = collection_path.read_bytes()
    is_all_slow = re.search(rb"^pytestmark = .*mark\.slow", source, re.MULTILINE)
    is_of_a_core = os.path.relpath(collection_path, config.rootpath).startswith(_CORE_FOLDERS)
    is_impossible = {
        "slow": b"mark.slow" not in source,
        "not slow": is_all_slow,
        "smoke": is_all_slow,
        "virtual_time": not is_of_a_core and b"mark.virtual_time" not in source,
    }
    expression = config.option.markexpr
    required = [] if " or " in expression or "(" in expression else expression.split(" and ")
    return any(map(is_impossible.get, required)) or None


def pytest_itemcollected(item: pytest.Function) -> None:
    """Mark the tests of the cores that have no real deadline, so that CI can run them at the lowest priority."""
    has_deadline = item.get_closest_marker("timeout") or item.get_closest_marker("processes")
    if item.nodeid.startswith(_CORE_FOLDERS) and not has_deadline and _REAL_TIME_MODULES.isdisjoint(vars(item.module)):
        item.add_marker(pytest.mark.virtual_time)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Collect the garbage of earlier tests before one with real deadlines, where it could take a second."""
    _, young_collections, middle_collections = gc.get_count()
    if young_collections >= 2 and not item.get_closest_marker("virtual_time"):
        gc.collect(2 if middle_collections >= 15 else 1)


@pytest.fixture
def pytester(pytester, monkeypatch):
    """Runs pytest without the plugin of Schemathesis, as pyproject.toml does."""
    monkeypatch.setenv("PYTEST_ADDOPTS", "-p no:schemathesis")
    return pytester


@pytest.fixture(scope="session")
def missing():
    """Skip the test for lack of a requirement, or fail it if DYNACACHE_TEST_REQUIRE names the requirement."""

    def skip_or_fail(requirement, reason):
        if requirement in os.environ.get("DYNACACHE_TEST_REQUIRE", "").split(","):
            pytest.fail(reason)
        pytest.skip(reason)

    return skip_or_fail


@pytest.fixture(scope="session")
def redis_server_path(missing) -> str:
    """The redis-server executable that comparisons run against."""
    reason = "redis-server is not installed (Debian: apt-get install redis-server)"
    return shutil.which("redis-server") or missing("redis", reason)


@pytest.fixture(scope="session")
def postgres_programs(missing) -> Path:
    """The folder with ``initdb`` and ``postgres``. Debian keeps it off the path."""
    found = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    reason = "PostgreSQL is not installed (Debian: apt-get install postgresql)"
    return Path(found).resolve().parent if found else missing("postgres", reason)


@pytest.fixture(scope="session")
def prometheus_paths(missing) -> dict[str, str]:
    """The executables ``prometheus`` and ``promtool``, by name."""
    reason = "Prometheus is not installed (Debian: apt-get install prometheus)"
    return {name: shutil.which(name) or missing("prometheus", reason) for name in ("prometheus", "promtool")}


@pytest.fixture(scope="session")
def chromium_paths(missing) -> tuple[str, str]:
    """The browser that shows the dashboard, and its WebDriver."""
    browser, driver = shutil.which("chromium"), shutil.which("chromedriver")
    reason = "Chromium is not installed (Debian: apt-get install chromium chromium-driver)"
    return (browser, driver) if browser and driver else missing("chromium", reason)


@pytest.fixture
def without_probes(monkeypatch):
    """For tests that count or script a node's requests and connections after a failure."""
    monkeypatch.setattr(Prober, "send", lambda *_: None)
    monkeypatch.setattr(Monitor, "suspect", lambda *_: None)


@pytest.fixture
def unused_addresses() -> list[str]:
    """Two loopback addresses where nothing listens."""
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(2)]
    addresses = [f"127.0.0.1:{one.getsockname()[1]}" for one in sockets]
    for one in sockets:
        one.close()
    return addresses
