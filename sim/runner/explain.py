"""The `explain` command. With ``--store`` it saves the minimised scenario as a regression, never overwriting a file."""

import json
import sys
from pathlib import Path
from typing import Annotated, Any, Literal

import cyclopts

from dynacache.errors import InvalidOption

from ..faults.schedule import to_json
from .flags import Fixed
from .regressions import Regression, dumps, file_name
from .run import draw_scenario
from .shrink import RUN_LIMIT, Shrunk, shrink
from .timeline import story

Output = Literal["table", "json"]

_CHECKOUT = Path(__file__).resolve().parents[2]
_STORE = cyclopts.Parameter(
    consume_multiple=(0, 1),
    negative=(),
    help="Save the minimised scenario in this directory; without a path, in tests/sim/regressions of a checkout.",
)


def explain(
    *,
    seed: Annotated[int, cyclopts.Parameter(help="A failing seed.")],
    limit: Annotated[int, cyclopts.Parameter(help="Maximum runs to spend on minimising.")] = RUN_LIMIT,
    store: Annotated[tuple[Path, ...] | None, _STORE] = None,
    output: Output = "table",
    fixed: Fixed | None = None,
) -> int:
    """Minimise a failing seed and print the history of the affected key."""
    folder = None if store is None else folder_of(store)
    shrunk = shrink(draw_scenario(seed, **(fixed or Fixed()).values()), limit=limit)
    if shrunk is None:
        _say("{}" if output == "json" else f"seed {seed} has no violation")
        return 0
    evidence = shrunk.result.evidence
    assert evidence is not None, "shrinking keeps the evidence"
    told = story(evidence, shrunk.violation)
    schedule = to_json(shrunk.scenario.faults)
    stored = None if folder is None else str(store_in(folder, _kept(shrunk)))
    if output == "json":
        kept = [operation.number for operation in shrunk.scenario.operations]
        record = {"seed": seed, "runs": shrunk.runs, "faults": schedule, "operations": kept, "story": told}
        _say(json.dumps(record | {"stored": stored}))
    else:
        _say(told)
        _say(f"faults: {schedule}")
        _say(f"seed {seed}: {len(shrunk.scenario.operations)} operations left after {shrunk.runs} runs")
        if stored is not None:
            _say(f"stored: {stored}")
    return 1


def folder_of(given: tuple[Path, ...], checkout: Path = _CHECKOUT) -> Path:
    """Return the ``--store`` folder, by default that of the checkout. Raises InvalidOption if there is none."""
    if len(given) > 1:
        raise InvalidOption(f"--store: got {len(given)} folders, expected one")
    if not given and not (checkout / "tests/sim").is_dir():
        raise InvalidOption("--store: an installed package has no regressions folder; use --store PATH")
    folder = given[0] if given else checkout / "tests/sim/regressions"
    if folder.exists() and not folder.is_dir():
        raise InvalidOption(f"--store: got {str(folder)!r}, which is a file, expected a folder")
    return folder


def store_in(folder: Path, regression: Regression) -> Path:
    """Write a regression and return its path. The folder is created, and a taken file name gets a number."""
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / file_name(regression)
    number = 1
    while path.exists():
        number += 1
        path = folder / f"{Path(file_name(regression)).stem}-{number}.json"
    path.write_text(dumps(regression), encoding="utf-8")
    return path


def _kept(shrunk: Shrunk) -> Regression:
    violation = shrunk.violation
    return Regression(violation.invariant, violation.text.splitlines()[0], "", shrunk.scenario)


def _say(text: Any) -> None:
    sys.stdout.write(f"{text}\n")
