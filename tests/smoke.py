"""Marks the tests of `just smoke`: those that are fast, and need only the packages of the extra ``smoke``.

The rules read the source, so they choose the same tests whatever is installed. `.ci/run` runs the others later.
"""

import functools
import inspect
import re
import sys
from pathlib import Path

import pytest
from hypothesis import is_hypothesis_test

ROOT = Path(__file__).resolve().parent.parent

INSTALLED = {
    *sys.stdlib_module_names,
    *("docs", "dynacache", "sim", "tests"),
    *("anyio", "attrs", "cryptography", "cyclopts", "httptools", "mmh3", "msgpack", "prometheus_client", "pyroaring"),
    *("rich", "sortedcontainers", "trio"),
    *("hypothesis", "opentelemetry", "pytest"),
}
"""What a smoke test may import. Lua is missing on the newest Python."""

LEFT_OUT = (
    "tests/acceptance/",
    "tests/processes/",
    # They need an optional package through the code under test.
    "tests/cli/backup/test_buckets.py",
    "tests/cli/backup/test_targets.py",
    "tests/cli/bench/test_aged.py",
    "tests/caching/results/test_annotation_outlines.py",
    "tests/sim/play/test_command.py",
    # They try random inputs through a helper.
    "tests/core/datatypes/test_collections.py",
    "tests/core/versioning/collections/test_packed_pages.py",
    "tests/core/versioning/test_replicas.py",
    # They are about Linux, or count its bytecodes.
    "tests/server/test_bytecodes.py",
    "tests/server/test_systemd.py",
    # They read the whole project, or run its tools.
    "tests/client/test_documented_urls.py",
    "tests/public_names/",
    "tests/sim/play/test_counts.py",
    "tests/sim/ring_model/",
    "tests/sim/runner/",
    "tests/sim/tools/studies/",
    "tests/sim/test_cli.py",
    "tests/sim/test_fixture.py",
    "tests/test_architecture.py",
    "tests/test_docs.py",
    "tests/test_manual_shape.py",
)
"""No smoke test has a path that begins like this."""

WHOLE_CLUSTERS = ("sim.cluster", "sim.runner.run", "sim.world.world", "tests.fake_cluster", "tests.processes.nodes")
"""A test that uses one of these modules takes ten times as long as most."""

WITH_WHOLE_CLUSTERS = (
    "tests/cli/backup/test_archive.py",
    "tests/server/compiled/test_read.py",
    "tests/core/coordinator/read/test_operation.py",
    "tests/core/coordinator/write/test_group.py",
    "tests/core/node/test_core.py",
    "tests/core/redis/test_session.py",
    "tests/core/strong/test_operations.py",
)
"""These files stay, because their packages have few other tests."""

_SLOW_MARKERS = {"processes", "slow"}
_SLOW_FIXTURES = {"cores", "seed"}
_RANDOM_TRIALS = {"Random", "given", "random", "run_state_machine_as_test"}

_FOLLOWED = (
    "docs",
    "dynacache.caching.django",
    "dynacache.caching.transactions.integrations",
    "dynacache.contrib",
    "dynacache.core.redis.lua.interpreter",
    "tests",
)
"""The project's other modules import an optional package only when it is used."""
_IMPORT = re.compile(r"^ *(?:import|from) ([\w.]+)(?: import (\([^)]*|.*)| as \w+| *(?:#.*)?$)", re.MULTILINE)
_OPTIONAL_IMPORT = re.compile(r'importorskip\("([\w.]+)')


@functools.cache
def _own_imports(path):
    """Return the dotted names that a file imports. Some are attributes."""
    source = path.read_text(encoding="utf-8")
    names = set(_OPTIONAL_IMPORT.findall(source))
    for module, members in _IMPORT.findall(source):
        names |= {module, *(f"{module}.{member}" for member in re.findall(r"\w+", members))}
    return names


@functools.cache
def _source_of(name):
    path = ROOT / f"{name.replace('.', '/')}.py"
    return path if name.startswith(_FOLLOWED) and path.exists() else None


def imports_of(path):
    """Return what a file imports, directly or through the tests' helpers."""
    files = [path]
    for file in files:  # the list grows meanwhile
        files += set(map(_source_of, _own_imports(file))) - {None, *files}
    return set().union(*map(_own_imports, files))


@functools.cache
def may_have_smoke_tests(path):
    """Whether a folder or a test file passes the rules that need no import."""
    if not path.is_relative_to(ROOT / "tests"):
        return True
    name = str(path.relative_to(ROOT))
    if f"{name}/".startswith(LEFT_OUT) or not may_have_smoke_tests(path.parent):
        return False
    source = path / "conftest.py" if path.is_dir() else path
    imported = imports_of(source) if source.exists() else set()
    if not {module.partition(".")[0] for module in imported} <= INSTALLED:
        return False
    return path.is_dir() or name in WITH_WHOLE_CLUSTERS or imported.isdisjoint(WHOLE_CLUSTERS)


def _is_fast(item):
    """Whether an item is the first case of a test that starts no process and tries no random inputs."""
    if not isinstance(item, pytest.Function) or item.cls is not None:  # a state machine of Hypothesis
        return False
    is_first_case = not hasattr(item, "callspec") or not any(item.callspec.indices.values())
    used_names = inspect.unwrap(item.obj).__code__.co_names
    is_random = is_hypothesis_test(item.obj) or not _RANDOM_TRIALS.isdisjoint(used_names)
    has_slow_marker = any(map(item.get_closest_marker, _SLOW_MARKERS))
    return is_first_case and not is_random and not has_slow_marker and _SLOW_FIXTURES.isdisjoint(item.fixturenames)


def pytest_ignore_collect(collection_path, config):
    """Import nothing that has no smoke test, because its packages may be missing."""
    is_collected = collection_path.is_dir() or collection_path.match("test_*.py")
    if config.option.markexpr == "smoke" and is_collected and not may_have_smoke_tests(collection_path):
        return True
    return None


def pytest_itemcollected(item):
    if "smoke" in item.config.option.markexpr and may_have_smoke_tests(item.path) and _is_fast(item):
        item.add_marker(pytest.mark.smoke)
