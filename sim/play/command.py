"""The commands `play` and `example`."""

import json
import logging
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, Any, Final, Literal

import attrs
import cyclopts
import rich.progress
from cyclopts import Parameter
from rich.console import Console

from dynacache.cli.terminal.tables import Table
from dynacache.common.text_files import parse_toml, read_text
from dynacache.errors import InvalidOption
from dynacache.types import Level

from ..faults.values import choices
from ..report.page import html_of
from . import stage
from .counts import Run
from .load import KEYS_AT_REST
from .page import page_of
from .places import Source
from .reading import scenario_of
from .report import Section, text_of
from .report import report as sections_of
from .results import Result, Series
from .scenario import Levels, Scenario
from .timeline import timeline as timeline_of
from .timeline import timeline_table

_COMPARED: Final = (Level.ONE, Level.QUORUM, Level.STRICT_QUORUM)
_PLOT_SUFFIXES: Final = (".png", ".svg", ".pdf", ".jpg", ".jpeg")
_REPORT_SUFFIXES: Final = (".html", ".htm")
_SEEDS_LIMIT: Final = 1_000
_FILE_LIMIT_CHARACTERS: Final = 100_000
_LOG_INTERVAL_S: Final = 10.0


def register(app: cyclopts.App) -> None:
    """Add the commands to the simulator's command line."""
    app.command(play, sort_key=0)
    app.command(example, sort_key=1)


def play(
    file: Annotated[str, Parameter(help="A scenario file, or the name of an example such as split-brain.")],
    /,
    *,
    compare: Annotated[bool, Parameter(negative=(), help="Also play at one, quorum and strict_quorum.")] = False,
    plot: Annotated[Path | None, Parameter(help="Draw the run into this PNG, SVG or PDF file.")] = None,
    timeline: Annotated[str | None, Parameter(help="Print the messages and replicas of this key, such as k1.")] = None,
    report: Annotated[Path | None, Parameter(help="Write the run to this HTML file, with message diagrams.")] = None,
    seed: Annotated[int, Parameter(help="Determines the calls and the timing of messages.")] = 1,
    seeds: Annotated[int, Parameter(help="Play this many seeds, starting at --seed.")] = 1,
    output: Annotated[Literal["table", "json"], Parameter(help="The format of the printed results.")] = "table",
) -> int:
    """Play a network partition or other faults, and report what the clients saw.

    Exits with 1 if a guarantee was violated, an expectation of the file was not met or no call succeeded, and with 2
    for a mistake.
    """
    scenario = load(file)
    needs_recording = timeline is not None or report is not None
    needs_history = needs_recording or plot is not None
    _check_seeds(seeds, needs_history)
    if plot is not None:
        _check_plot(plot)
    if report is not None:
        _check_file("--report", report, _REPORT_SUFFIXES)
    if timeline is not None:
        _check_key(scenario, seed, timeline)
    variants = _at_each_level(scenario) if compare else _as_written(scenario)
    columns = [Series(variant, []) for variant in variants]
    runs: list[Run] = []
    with _progress(len(variants) * seeds * scenario.duration_s) as progress, _without_client_log():
        for column in columns:
            for number in range(seed, seed + seeds):
                records = needs_recording and column.scenario is scenario
                run = Run.of(column.scenario, number, stage.play(column.scenario, number, progress, records=records))
                column.results.append(Result.of(run))
                if needs_history:
                    runs.append(run)
    own = variants.index(scenario)
    has_passed = all(column.has_passed for column in columns)
    if output == "json":
        document: dict[str, Any] = {"scenario": scenario.name, "seed": seed, "passed": has_passed}
        document |= columns[own].as_json()
        if len(columns) > 1:
            document["comparison"] = [column.as_json() for column in columns]
        if timeline is not None:
            document["timeline"] = [entry._asdict() for entry in timeline_of(runs[own], timeline)]
        sys.stdout.write(f"{json.dumps(document)}\n")
    else:
        sections = sections_of(columns, columns[own], has_details=needs_recording)
        if timeline is not None:
            sections.append(timeline_table(runs[own], timeline))
        sections += [[f"WARNING: {warning}"] for warning in columns[own].warnings]
        _print(sections)
    if plot is not None:
        _save_plot(runs, plot)
    if report is not None:
        without_local_reads = columns[0] if scenario.compares_local_reads and not compare else None
        _save_report(html_of(page_of(runs[own], columns[own], timeline, without_local_reads)), report)
        sys.stderr.write(f"The report is in {report}. Open it in a browser.\n")
    return 0 if has_passed else 1


def example(name: Annotated[str | None, Parameter(help="An example, such as split-brain.")] = None, /) -> None:
    """Print an example scenario to start from, or list the examples."""
    known = examples()
    if name is None:
        rows = tuple((each, text.splitlines()[0].removeprefix("# ")) for each, text in known.items())
        _print([Table("", ("", ""), rows)])
    elif _example_name(name) in known:
        sys.stdout.write(known[_example_name(name)])
    else:
        raise InvalidOption(f"got the example {name!r:.80}, expected {choices(name, known)}")


def examples() -> dict[str, str]:
    """Return the texts of the scenarios in the package, by name."""
    paths = sorted(Path(__file__).with_name("examples").glob("*.toml"))
    return {path.stem: path.read_text(encoding="utf-8") for path in paths}


def load(file: str) -> Scenario:
    """Read a file, or else an example. Raises InvalidOption."""
    path = Path(file)
    name = file if file.isprintable() else repr(file)
    known = examples()
    if _example_name(file) in known and not path.is_file():
        text = known[_example_name(file)]
    elif path.exists():
        text = read_text(path, name)
    else:
        raise InvalidOption(f"{name}: no such file; expected a scenario file, or {choices(file, known)}")
    if len(text) > _FILE_LIMIT_CHARACTERS:
        raise InvalidOption(f"{name}: a scenario has at most {_FILE_LIMIT_CHARACTERS:,} characters")
    return scenario_of(Source(name, text), parse_toml(text, name))


def _print(sections: list[Section]) -> None:
    width = Console().width if sys.stdout.isatty() else None
    sys.stdout.write(f"{text_of(sections, width)}\n")


def _example_name(text: str) -> str:
    return text.lower().replace("_", "-").replace(" ", "-")


def _check_seeds(seeds: int, shows_one_run: bool) -> None:
    if not 1 <= seeds <= _SEEDS_LIMIT:
        raise InvalidOption(f"--seeds: got {seeds}, expected 1 to {_SEEDS_LIMIT:,}")
    if seeds > 1 and shows_one_run:
        raise InvalidOption("--plot, --report and --timeline show one run; choose it with --seed instead of --seeds")


def _check_file(flag: str, path: Path, suffixes: tuple[str, ...]) -> None:
    if path.suffix.lower() not in suffixes:
        raise InvalidOption(f"{flag}: got {str(path)!r}, expected a name that ends in {', '.join(suffixes)}")
    if not path.parent.is_dir():
        raise InvalidOption(f"{flag}: the folder {str(path.parent)!r} does not exist")


def _check_plot(path: Path) -> None:
    _check_file("--plot", path, _PLOT_SUFFIXES)
    if find_spec("matplotlib") is None:
        raise InvalidOption("--plot needs matplotlib: pip install matplotlib")


def _check_key(scenario: Scenario, seed: int, key: str) -> None:
    used = {call.key for call in scenario.calls(seed)}
    if key not in {*scenario.keys, *KEYS_AT_REST, *used}:
        examples = ", ".join(sorted(used, key=lambda each: (len(each), each))[:3] or scenario.keys[:3])
        raise InvalidOption(f"--timeline: got {key!r:.80}, expected a key of this run, such as {examples}")


def _as_written(scenario: Scenario) -> list[Scenario]:
    return [scenario.without_local_reads(), scenario] if scenario.compares_local_reads else [scenario]


def _at_each_level(scenario: Scenario) -> list[Scenario]:
    """The file's own levels are played too, and only they have to meet its expectations."""
    by_levels = {Levels(level, level): scenario.at_level(level) for level in _COMPARED}
    if scenario.common_levels is None:
        return [*by_levels.values(), scenario]
    by_levels[scenario.common_levels] = scenario
    return [by_levels[levels] for levels in sorted(by_levels)]


def _save_plot(runs: list[Run], path: Path) -> None:
    from .plot import figure_of

    try:
        figure_of(runs).savefig(path, dpi=110)
    except OSError as error:
        raise InvalidOption(f"--plot: cannot write {str(path)!r}: {error.strerror}") from None


def _save_report(html: str, path: Path) -> None:
    try:
        path.write_text(html, encoding="utf-8", newline="\n")
    except OSError as error:
        raise InvalidOption(f"--report: cannot write {str(path)!r}: {error.strerror}") from None


@contextmanager
def _without_client_log() -> Iterator[None]:
    """The warnings of simulated clients would look like those of this process."""
    handler = logging.NullHandler()
    logging.getLogger("dynacache").addHandler(handler)
    try:
        yield
    finally:
        logging.getLogger("dynacache").removeHandler(handler)


@contextmanager
def _progress(total_s: float) -> Iterator[stage.Progress]:
    """Show a bar on a terminal, and elsewhere a line now and then."""
    console = Console(stderr=True)
    if not console.is_terminal:
        yield _ProgressLines(total_s).advance
        return
    with rich.progress.Progress(console=console, transient=True) as bar:
        task = bar.add_task("Playing", total=total_s)
        yield lambda played_s: bar.advance(task, played_s)


@attrs.define
class _ProgressLines:
    _total_s: float
    _played_s: float = 0.0
    _shown_s: float = attrs.field(factory=time.monotonic)

    def advance(self, played_s: float) -> None:
        self._played_s += played_s
        if time.monotonic() - self._shown_s >= _LOG_INTERVAL_S:
            self._shown_s = time.monotonic()
            sys.stderr.write(f"played {self._played_s:,.0f} of {self._total_s:,.0f} simulated seconds\n")
