"""The manual agrees with the code: its tables are complete, and the options and commands it names exist."""

import inspect
import re
import shlex
from pathlib import Path

import attrs
import pytest

import dynacache
from docs import generate
from docs.generators import log_events
from dynacache import Bitmap, Counter, Hash, HyperLogLog, List, SetOf, SortedSet, errors
from dynacache.cli.app import app
from dynacache.common.namespaces.settings import NamespaceSettings
from dynacache.config import Config
from dynacache.config.storage import EVICTION_POLICIES
from dynacache.types import Level, MissReason
from sim.faults.kinds import KINDS
from tests.pages import ROOT, each_page, read

NAMESPACE_SETTINGS = {field.name for field in attrs.fields(NamespaceSettings) if field.init} - {"unknown"}


def table(page: str, heading: str) -> list[list[str]]:
    """Return the body of the first table under a heading."""
    text = read(ROOT / "docs" / page).split(f"# {heading}\n", 1)[1]
    rows = re.search(r"(?:^\|.*\|\n)+", text, re.MULTILINE)[0]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in rows.splitlines()[2:]]


def names(text: str) -> list[str]:
    return re.findall(r"`([\w.*-]+)`", text)


def column(page: str, heading: str, index: int = 0) -> list[str]:
    return [name for row in table(page, heading) for name in names(row[index])]


def error_classes(root: type[errors.DynacacheError] = errors.DynacacheError) -> list[type[errors.DynacacheError]]:
    return [root, *(found for child in root.__subclasses__() for found in error_classes(child))]


def source_files() -> list[Path]:
    return sorted((ROOT / "dynacache").rglob("*.py"))


@each_page
def test_options_exist(page: Path) -> None:
    sections = {field.name: field.type for field in attrs.fields(attrs.resolve_types(Config))}
    events = column("reference/log-events.md", "Log events")
    for name in set(names(read(page))) - set(events):
        section, _, option = name.partition(".")
        source = ROOT / "dynacache" / name.replace(".", "/")
        is_module = source.is_dir() or Path(f"{source}.py").exists()
        if section in sections and option and not is_module:
            assert option in attrs.fields_dict(sections[section]), name


@each_page
def test_commands_parse(page: Path) -> None:
    for block in re.findall(r"^```sh\n(.*?)^```", read(page), re.DOTALL | re.MULTILINE):
        for line in re.findall(r"(?:^|bin/)dynacache ([^<\n]*)", block, re.MULTILINE):
            app.parse_args(shlex.split(line, comments=True), exit_on_error=False, print_error=False)


@pytest.mark.parametrize("page", generate.PAGES, ids=lambda page: page.name)
def test_generated_pages_are_current(page: Path) -> None:
    assert read(page) == generate.regenerated(page), "run: python -m docs.generate"


def test_every_public_name_is_in_the_api_reference() -> None:
    listed = set(re.findall(r"\w+", read(ROOT / "docs/reference/api.md"))) | set(vars(errors))
    assert [name for name in dynacache.__all__ if name.removeprefix("Async") not in listed] == []


def test_the_main_operations_describe_every_parameter() -> None:
    text = read(ROOT / "docs/reference/api.md").partition("## Main operations")[2].partition("\n## ")[0]
    introduction, *sections = text.split("### cache.")
    assert sections
    for section in sections:
        name = section.partition("\n")[0]
        first_cells = re.findall(r"^\| (`.*?) \|", introduction + section, re.MULTILINE)
        described = set(re.findall(r"\w+", " ".join(first_cells)))
        assert set(inspect.signature(getattr(dynacache.Namespace, name)).parameters) - described <= {"self"}, name


def test_every_option_is_on_one_page() -> None:
    pages = read(ROOT / "docs/reference/configuration.md") + read(ROOT / "docs/reference/tuning.md")
    sections = attrs.fields(attrs.resolve_types(Config))
    options = [
        f"{section.name}.{each.name}" for section in sections for each in attrs.fields(section.type) if each.init
    ]
    assert sorted(re.findall(r"^\| `(\w+\.\w+)` \|", pages, re.MULTILINE)) == sorted(options)


def test_every_command_is_listed() -> None:
    commands = {name for name in app if not name.startswith("-")} - {"mget"}  # an alias of get-many
    assert set(column("reference/cli.md", "Commands", 1)) == commands


def test_every_exit_code_is_listed() -> None:
    documented = {name: int(row[0]) for row in table("reference/cli.md", "Exit codes") for name in names(row[2])}
    for error in error_classes():
        # An error that is not listed has the code of its nearest listed ancestor.
        expected = next((documented[base.__name__] for base in error.__mro__ if base.__name__ in documented), 1)
        assert error.exit_code == expected, error.__name__


def test_errors_are_listed_under_their_base_class() -> None:
    for base, leaves, _ in table("guides/client.md", "Errors"):
        for leaf in names(leaves):
            assert issubclass(getattr(errors, leaf), getattr(errors, *names(base))), leaf


@pytest.mark.parametrize(
    ("page", "heading", "expected"),
    [
        ("guides/consistency.md", "Consistency levels", [level.name.lower() for level in Level]),
        ("guides/inspecting.md", "Miss reasons", [reason.name.lower() for reason in MissReason]),
        ("guides/namespaces.md", "Settings", NAMESPACE_SETTINGS),
        ("operations/memory.md", "Eviction policies", EVICTION_POLICIES),
        ("reference/scenarios.md", "Faults", KINDS),
    ],
    ids=["levels", "miss reasons", "namespace settings", "eviction policies", "faults"],
)
def test_table_is_complete(page, heading, expected) -> None:
    assert sorted(column(page, heading)) == sorted(expected)


def test_every_log_event_is_listed() -> None:
    code = "".join(map(read, source_files()))
    logged = {name for call in re.findall(r"\b[Nn]ote\(([^)]*)", code) for name in re.findall(r'"(\w+\.\w+)"', call)}
    # These names are built at run time.
    logged |= {"membership.*", "ring.*", "ring.own_place_*"}
    assert set(column("reference/log-events.md", "Log events")) == logged


def test_a_log_event_without_a_meaning_stops_the_generator(tmp_path, monkeypatch) -> None:
    meanings = tmp_path / "meanings.toml"
    meanings.write_text(re.sub(r'"node.serving" = .*', "", read(log_events._MEANINGS)), encoding="utf-8")
    monkeypatch.setattr(log_events, "_MEANINGS", meanings)
    with pytest.raises(ValueError, match=r"\['node.serving'\]"):
        list(log_events.log_events())


@pytest.mark.parametrize("checker", sorted(ROOT.glob("sim/checkers/i[0-9][0-9]_*.py")), ids=lambda path: path.stem)
def test_every_checker_states_its_invariant(checker: Path) -> None:
    assert re.match(rf'"""I{int(checker.name[1:3])}\b.+\.', read(checker))


def test_every_collection_method_names_its_redis_command() -> None:
    handles = (SetOf, Hash, SortedSet, List, Bitmap, HyperLogLog, Counter)
    methods = {f"{each.__name__}.{name}": value for each in handles for name, value in vars(each).items()}
    public = {name: value for name, value in methods.items() if callable(value) and "._" not in name}
    unnamed = {name for name, method in public.items() if "Redis: " not in method.__doc__}
    assert unnamed == {"Bitmap.positions", "Bitmap.difference"}  # Redis 7.0 has none
