"""The structure of the project, enforced: layers, who may touch the world, sizes, docs, layout, no machine's details.

The rules stand in `architecture_rules.py`. Here they run over the project, and each is shown to find a made-up breach.
"""

import re
import tomllib
from collections.abc import Iterator, Sequence
from itertools import chain
from pathlib import Path

import pytest

from tests.architecture_rules import (
    FUNCTION_LINES_LIMIT,
    LAYERS,
    PRODUCT_RULES,
    ROOT,
    SIMULATOR_RULES,
    TEST_RULES,
    Module,
    Rule,
    documented_names,
    export_order,
    folder_order,
    import_cycle,
    layer_order,
    locked_lazy_imports,
    message_literals,
    module_docstring,
    named_features,
    named_key_layout,
    named_metadata,
    named_positions,
    named_record_fields,
    named_timestamps,
    no_ambient_world,
    no_io_imports,
    no_test_imports,
    project_modules,
    schedulers_only_in_shells,
    simulator_imports,
    sizes,
    sorted_exports,
)

TOP_LEVEL_FOLDERS = {"dynacache", "tests", "sim", "docs"}
# Written in two halves, so that this file does not break its own rule.
REGISTRY_HOSTS = ("pypi" + ".org", "python" + "hosted", "index" + "-url", "find" + "-links", "trusted" + "-host")
MACHINE_PATHS = ("/ro" + "ot/", "/ho" + "me/", "/wo" + "rk/", "/opt/" + "wheels")


@pytest.fixture(scope="module")
def product() -> list[Module]:
    """A fixture, because syntax trees that stay in memory slow down every later garbage collection."""
    return project_modules("dynacache")


@pytest.fixture(scope="module")
def simulator() -> list[Module]:
    return project_modules("sim")


def breaches(rule: Rule, modules: Sequence[Module]) -> dict[str, list[str]]:
    """What a rule finds, by module: a test for each pair of them would be half of all tests."""
    found = {str(module.path): rule(module) for module in modules}
    return {path: sentences for path, sentences in found.items() if sentences}


@pytest.mark.parametrize("rule", PRODUCT_RULES, ids=lambda rule: rule.__name__)
def test_product(rule: Rule, product: list[Module]) -> None:
    assert breaches(rule, product) == {}


@pytest.mark.parametrize("rule", SIMULATOR_RULES, ids=lambda rule: rule.__name__)
def test_simulator(rule: Rule, simulator: list[Module]) -> None:
    assert breaches(rule, simulator) == {}


def test_tests() -> None:
    modules = project_modules("tests")
    for rule in TEST_RULES:
        assert breaches(rule, modules) == {}, rule.__name__


def test_the_product_has_no_import_cycles(product: list[Module]) -> None:
    assert import_cycle(product) == []


@pytest.mark.parametrize(
    "back", ["import p.a", "from p import a", "if TYPE_CHECKING:\n    from p.a import A", "def f():\n    import p.a"]
)
def test_import_cycles_are_found(back: str) -> None:
    first = Module.parse("p/a.py", "from p.b import B")
    assert import_cycle([first, Module.parse("p/b.py", "")]) == []
    assert set(import_cycle([first, Module.parse("p/b.py", back)])) == {"p.a", "p.b"}


def test_there_is_something_to_check(product: list[Module], simulator: list[Module]) -> None:
    assert len(product) >= 20
    assert {module.package for module in product} >= set(LAYERS)
    assert {module.package for module in simulator} >= {"checkers", "world", "runner"}


def test_top_level_folders() -> None:
    folders = {path.name for path in ROOT.iterdir() if path.is_dir() and not path.name.startswith((".", "_"))}
    assert folders - {"build", "dist"} <= TOP_LEVEL_FOLDERS


def test_constraints_are_names_and_versions() -> None:
    lines = (ROOT / ".ci/constraints.txt").read_text(encoding="utf-8").splitlines()
    assert lines, "no constraints"
    assert [line for line in lines if bad_constraint(line)] == []


def test_constraints_cover_every_direct_requirement() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    wanted = [*project["dependencies"], *chain.from_iterable(project["optional-dependencies"].values())]
    names = {canonical(requirement) for requirement in wanted} - {"dynacache"}
    pinned = {canonical(line) for line in (ROOT / ".ci/constraints.txt").read_text(encoding="utf-8").splitlines()}
    assert names - pinned == set()


def canonical(requirement: str) -> str:
    """The project a requirement names, as package indexes compare names."""
    name = re.match(r"[A-Za-z0-9._-]+", requirement)
    assert name is not None, requirement
    return re.sub(r"[-_.]+", "-", name[0]).lower()


def bad_constraint(line: str) -> bool:
    """Whether a line is anything but `name==version`, with or without an environment marker."""
    return re.fullmatch(r"[A-Za-z0-9._-]+==[A-Za-z0-9.+!]+(; [\w .'<>=!]+)?", line) is None


def test_no_registry_host_and_no_machine_path_in_any_file() -> None:
    found = [(path.name, word) for path in project_files() for word in machine_details(path.read_text("utf-8"))]
    assert found == [("image.sh", REGISTRY_HOSTS[3])], (
        "only that script points pip elsewhere, at a folder that it fills"
    )


def project_files() -> Iterator[Path]:
    """Every text file that the project consists of."""
    suffixes = {".py", ".md", ".toml", ".txt", ".cfg", ".json", ".rst", ".sh", ".typed", ""}
    places = [*(ROOT / folder for folder in sorted(TOP_LEVEL_FOLDERS)), ROOT / ".ci"]
    for path in [*(found for place in places for found in sorted(place.rglob("*"))), *sorted(ROOT.iterdir())]:
        inside = path.relative_to(ROOT).parts
        if path.is_file() and path.suffix in suffixes and not {"_build", "__pycache__", ".git"} & set(inside):
            yield path


def machine_details(text: str) -> list[str]:
    """Registry hosts, pip's index options and absolute paths of a machine that a text names."""
    return [word for word in (*REGISTRY_HOSTS, *MACHINE_PATHS) if word in text]


CLEAN = '''
"""What this is,
why it is so,
and where it comes from."""

import random
import sys

from dynacache.types import Key
from dynacache.common.wire.codec import encode

__all__ = ["LIMIT_BYTES", "Engine", "read"]

LIMIT_BYTES = 1
T = TypeVar("T")


class Engine:
    """Holds things."""


def read(random_source: random.Random) -> int:
    """Reads things."""
    return sys.getsizeof(random_source.random())
'''


@pytest.mark.parametrize("rule", PRODUCT_RULES, ids=lambda rule: rule.__name__)
def test_rules_accept_clean_code(rule: Rule) -> None:
    assert rule(Module.parse("dynacache/core/storage/made_up.py", CLEAN)) == []


STORAGE = "dynacache/core/storage/made_up.py"
SIMULATED = "sim/world/made_up.py"
SERVER = "dynacache/server/made_up.py"
AMBIENT_MODULES = (
    *("logging", "os", "pathlib", "rich", "secrets", "selectors", "socket", "structlog", "threading", "time", "uuid"),
)
BREACHES: list[tuple[Rule, str, str]] = [
    (
        folder_order,
        "dynacache/core/coordinator/read/x.py",
        "from dynacache.core.coordinator.write.writer import Writer",
    ),
    (folder_order, "dynacache/core/node/peers/x.py", "from dynacache.core.node.core import Node"),
    (folder_order, "dynacache/core/node/drawer/x.py", ""),
    (locked_lazy_imports, "dynacache/client/x.py", "def late():\n    import trio"),
    (locked_lazy_imports, "dynacache/contrib/x.py", "async def late():\n    with lock:\n        from a import b"),
    (locked_lazy_imports, "dynacache/__init__.py", "def late(name):\n    return importlib.import_module(name)"),
    (named_metadata, STORAGE, 'reply[-1].get("c")'),
    (named_metadata, STORAGE, 'metadata["e"] = 0'),
    (named_metadata, STORAGE, '"v" in metadata'),
    (named_metadata, STORAGE, 'metadata = {"f": token}'),
    (named_key_layout, STORAGE, "key[: 2 + key[1]]"),
    (named_timestamps, STORAGE, "time >> 16"),
    (named_timestamps, STORAGE, "now_ms << 16"),
    (named_record_fields, STORAGE, "record[1] == MANY"),
    (named_positions, STORAGE, "_CODE_AT: Final = 2\nreply[_CODE_AT]"),
    (named_positions, STORAGE, "_FIRST, _SECOND = 5, 9\ncall.message[:_SECOND]"),
    (named_positions, STORAGE, "_AT = {VALUE: 4}\nreply[_AT[VALUE]]"),
    (named_positions, "dynacache/core/repair/x.py", "message[5]"),
    (message_literals, STORAGE, "from dynacache.common.wire.messages import PONG\nsend((PONG, rid, extra))"),
    (message_literals, "dynacache/core/node/x.py", "from dynacache.common.wire.messages import LAG\nsend((LAG, 1))"),
    (no_test_imports, "tests/core/node/test_x.py", "from tests.core.node.test_core import start"),
    (no_test_imports, "tests/core/node/test_x.py", "from tests.measure import calls"),
    (named_features, STORAGE, "is_new = self.cluster.version >= 3"),
    (folder_order, STORAGE, "from dynacache.core.node import Node"),
    (layer_order, STORAGE, "import dynacache.server.server"),
    (layer_order, STORAGE, "from dynacache.client import calls"),
    (folder_order, STORAGE, "from dynacache.core.cluster.swim.core import Swim"),
    (folder_order, STORAGE, "from dynacache.core import repair"),
    (layer_order, STORAGE, "from . import engine"),
    (layer_order, STORAGE, "from dynacache.unheard_of import x"),
    (layer_order, STORAGE, "from tests.strategies import keys"),
    (layer_order, STORAGE, "def late():\n    from dynacache.cli import main"),
    (folder_order, "dynacache/common/parsing.py", "from dynacache.common.wire import codec"),
    (folder_order, SERVER, "from dynacache.server.gateway.http import service"),
    (layer_order, "dynacache/errors.py", "from dynacache.client import calls"),
    (layer_order, "dynacache/client/x.py", "def late():\n    from dynacache.caching import decorator"),
    (layer_order, "dynacache/client/models.py", "from dynacache.caching import decorator"),
    (layer_order, "dynacache/client/models.py", "def late():\n    from dynacache.core.node import Node"),
    (no_io_imports, STORAGE, "from dynacache.common.entropy import wall_ms_now"),
    (no_io_imports, "dynacache/caching/x.py", "from dynacache.client.io.pool import Pool"),
    (locked_lazy_imports, "dynacache/server/in_process/x.py", "def late():\n    import trio"),
    (layer_order, SERVER, "from dynacache.cli import main"),
    (layer_order, "dynacache/stray.py", "x = 1"),
    (simulator_imports, SIMULATED, "from sim.scenario.draws import Draws"),
    (simulator_imports, SIMULATED, "import tests.fake_cluster"),
    (simulator_imports, SIMULATED, "from dynacache.server.server import Server"),
    (simulator_imports, SIMULATED, "def late():\n    import dynacache.cli"),
    (simulator_imports, SIMULATED, "from dynacache import server"),
    (schedulers_only_in_shells, SIMULATED, "import trio"),
    (schedulers_only_in_shells, "sim/runtime/made_up.py", "import trio"),
    (no_ambient_world, SIMULATED, "import time"),
    (no_ambient_world, "sim/cli/made_up.py", "import time"),
    (no_ambient_world, "sim/runner/run.py", "import multiprocessing"),
    (schedulers_only_in_shells, STORAGE, "import trio"),
    (schedulers_only_in_shells, "dynacache/cli/made_up.py", "def run():\n    import trio"),
    (schedulers_only_in_shells, "dynacache/core/node/made_up.py", "from anyio import sleep"),
    (schedulers_only_in_shells, SERVER, "import asyncio"),
    *((no_ambient_world, STORAGE, f"import {name}") for name in AMBIENT_MODULES),
    (no_ambient_world, STORAGE, "from os import urandom"),
    (no_ambient_world, STORAGE, "from time import monotonic"),
    (no_ambient_world, STORAGE, "from random import choice"),
    (no_ambient_world, STORAGE, "import random\nx = random.random()"),
    (no_ambient_world, STORAGE, "import random\nx = random.SystemRandom()"),
    (no_ambient_world, STORAGE, "import random\nx = random.Random()"),
    (no_ambient_world, STORAGE, "import datetime\nx = datetime.datetime.now()"),
    (no_ambient_world, STORAGE, "import sys\nsys.stderr.write('x')"),
    *((no_ambient_world, STORAGE, f"x = {name}('x')") for name in ("hash", "id", "open", "print", "input", "eval")),
    (no_ambient_world, STORAGE, "async def read(): ..."),
    (module_docstring, STORAGE, "x = 1"),
    (module_docstring, "dynacache/core/storage/__init__.py", "__all__ = []"),
    (sorted_exports, STORAGE, '__all__ = ["b", "a"]\na = b = 1'),
    (sorted_exports, STORAGE, '__all__ = ["read", "Engine"]\nclass Engine: ...\ndef read(): ...'),
    (sorted_exports, STORAGE, '__all__ = ["a"]\na: int = 1\nb: int = 2'),
    (sorted_exports, STORAGE, '__all__ = ["a", "a"]\na = 1'),
    (documented_names, STORAGE, "class Engine: ..."),
    (documented_names, STORAGE, "def read(): ..."),
    (sizes, STORAGE, "class A:\n    def long(self):\n" + "        x = 1\n" * FUNCTION_LINES_LIMIT),
]


@pytest.mark.parametrize(("rule", "path", "source"), BREACHES)
def test_rules_find_breaches(rule: Rule, path: str, source: str) -> None:
    assert len(rule(Module.parse(path, source))) == 1


def test_every_rule_has_been_seen_red() -> None:
    assert {rule for rule, _, _ in BREACHES} == {*PRODUCT_RULES, *SIMULATOR_RULES, *TEST_RULES}


def test_server_and_cli_may_touch_the_world() -> None:
    source = "import time, socket, threading\nprint(open('x'))"
    assert no_ambient_world(Module.parse(SERVER, source)) == []
    assert schedulers_only_in_shells(Module.parse(SERVER, "import trio, anyio")) == []
    assert no_ambient_world(Module.parse("sim/runner/many.py", source)) == []


def test_the_simulator_may_use_the_cores() -> None:
    source = "from ..draws import Draws\nfrom dynacache.core.node import Node\nfrom dynacache.client.calls import Call"
    assert simulator_imports(Module.parse(SIMULATED, source)) == []


@pytest.mark.parametrize(
    "line", ["a @ https://example.com/a.whl", "a>=1", "--extra-" + REGISTRY_HOSTS[2], "a==1 --hash=sha256:00", "-e ."]
)
def test_bad_constraints_are_found(line: str) -> None:
    assert bad_constraint(line)


@pytest.mark.parametrize("word", [*REGISTRY_HOSTS, *MACHINE_PATHS])
def test_machine_details_are_found(word: str) -> None:
    assert machine_details(f"see {word}x") == [word]


def test_export_order_is_that_of_ruff() -> None:
    names = ["read", "V10", "V9", "Engine", "LIMIT_BYTES", "A", "ABC"]
    assert sorted(names, key=export_order) == ["ABC", "LIMIT_BYTES", "V9", "V10", "A", "Engine", "read"]
