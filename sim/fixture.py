"""A pytest plugin with the ``simulated_cluster`` fixture, which provides a ``SimulatedCluster``.

Enable it in ``conftest.py`` with ``pytest_plugins = ["dynacache.simulator.fixture"]``. It does not load itself, so
that other projects pay nothing for it and see none of its options.

``@pytest.mark.simulated(nodes=5, seeds=(3, 17))`` sets the cluster's options and the default seeds. ``--sim-seed
K`` runs one seed, and ``--sim-seeds N`` the seeds 1 to N. The seed is part of the test's id, and a failure prints
the command that reproduces it, the calls and faults, the replicas of the keys involved, and the path of an HTML report.

The marker also takes options of the simulator, such as ``storage_limit_bytes`` and ``loss_rate``. Its levels and
timeout apply to ``client()`` and ``clients``, while the clients of the URL keep their own. A quarter of the crashes
behave like ``unplug``. The fault ``upgrade`` needs the option ``first_version``. Without pytest, call
``SimulatedCluster.start(seed=17, nodes=5)``, and ``close()`` at the end.
"""

import argparse
from collections.abc import Callable, Generator, Sequence
from typing import Any

import pytest

from .cluster import SimulatedCluster
from .failure import Failure
from .report.page import html_of

_MARK = "simulated"
_SEED_FIXTURE = "simulated_seed"
_CLUSTER = pytest.StashKey[SimulatedCluster]()
_FOLDERS = pytest.StashKey[pytest.TempPathFactory]()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options that choose seeds."""
    group = parser.getgroup("dynacache", "simulated clusters")
    group.addoption(
        "--sim-seed", type=_at_least(0), metavar="K", help="run tests with a simulated cluster under seed K"
    )
    group.addoption("--sim-seeds", type=_at_least(1), metavar="N", help="run each of them under the seeds 1 to N")


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker, and reject conflicting options."""
    if config.getoption("--sim-seed") is not None and config.getoption("--sim-seeds") is not None:
        raise pytest.UsageError("only one of --sim-seed and --sim-seeds can be given")
    line = f"{_MARK}(*, seeds=(1,), **options): options of the simulated cluster, and the seeds it runs under"
    config.addinivalue_line("markers", line)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run a test once for each seed."""
    if _SEED_FIXTURE not in metafunc.fixturenames:
        return
    seeds = _seeds(metafunc)
    metafunc.parametrize(_SEED_FIXTURE, seeds, indirect=True, ids=[f"seed{seed}" for seed in seeds])


@pytest.fixture
def simulated_seed(request: pytest.FixtureRequest) -> int:
    """The seed of this run of the test."""
    seed: int = request.param
    return seed


@pytest.fixture
def simulated_cluster(
    request: pytest.FixtureRequest, simulated_seed: int, tmp_path_factory: pytest.TempPathFactory
) -> Generator[SimulatedCluster, None, None]:
    """A freshly bootstrapped cluster in virtual time."""
    options = _options(request.node)
    options.pop("seeds", None)
    cluster = SimulatedCluster.start(simulated_seed, **options)
    cluster.record()
    request.node.stash[_CLUSTER] = cluster
    request.node.stash[_FOLDERS] = tmp_path_factory
    yield cluster
    cluster.close()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Show the seed, the calls and the replicas of a test that failed, and write its HTML report."""
    report = yield
    callspec = getattr(item, "callspec", None)
    seed = callspec.params.get(_SEED_FIXTURE) if callspec is not None else None
    if report.failed and seed is not None:
        report.sections.append((f"simulated cluster, seed {seed}", "\n".join(_told(item, seed))))
    if report.when == "teardown" and _CLUSTER in item.stash:
        del item.stash[_CLUSTER]  # pytest keeps every item until it exits
    return report


def _told(item: pytest.Item, seed: int) -> Sequence[str]:
    command = f"pytest '{item.nodeid.partition('[')[0]}' --sim-seed {seed}"
    cluster = item.stash.get(_CLUSTER, None)
    if cluster is None:
        return [f"again: {command}"]
    lines = [f"again: {command}", f"{cluster.now_s:10.3f} virtual seconds at the end"]
    try:
        failure = Failure.of(cluster)
        lines += failure.lines()
        path = item.stash[_FOLDERS].mktemp("simulated") / "report.html"
        path.write_text(html_of(failure.page(item.name, command)), encoding="utf-8", newline="\n")
    except Exception as error:  # it would end the whole session, and hide why the test has failed
        return [*lines, f"report: not written, because of {error!r}"]
    return [*lines, f"report: {path}"]


def _seeds(metafunc: pytest.Metafunc) -> Sequence[int]:
    """Return the seeds from the command line, else those of the marker, else 1."""
    one, many = metafunc.config.getoption("--sim-seed"), metafunc.config.getoption("--sim-seeds")
    if one is not None:
        return (one,)
    if many is not None:
        return range(1, many + 1)
    seeds: Sequence[Any] = _options(metafunc.definition).get("seeds", (1,))
    if not seeds or not all(isinstance(seed, int) and seed >= 0 for seed in seeds):
        raise pytest.UsageError(f"{metafunc.definition.nodeid}: got seeds={seeds!r}, expected whole numbers, 0 or more")
    return seeds


def _options(node: Any) -> dict[str, Any]:
    """Return the options of a test's markers. The closest marker wins."""
    options: dict[str, Any] = {}
    for mark in reversed(list(node.iter_markers(_MARK))):
        if mark.args:
            raise pytest.UsageError(f"{node.nodeid}: mark {_MARK} takes its options by name, got {mark.args!r}")
        options |= mark.kwargs
    return options


def _at_least(minimum: int) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not text.isdecimal() or int(text) < minimum:
            raise argparse.ArgumentTypeError(f"got {text!r}, expected a whole number, {minimum} or more")
        return int(text)

    return parse
