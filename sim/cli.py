"""The simulator's command line. The help of `dynacache sim` is for users, and that of `python -m sim` for maintainers.

The last line of a single run is ``seed K trace HEX held|violated|unknown``.
"""

import json
import shlex
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Literal

import attrs
import cyclopts
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from dynacache.errors import DynacacheError, InvalidOption
from dynacache.types import Level

from .checkers import shares
from .checkers.exemptions import used
from .checkers.names import titled
from .directed.catalogue import BEYOND_SEEDS, DIRECTED, Directed
from .faults.schedule import to_json
from .faults.wording import counted, described, seconds
from .play.command import register as register_play
from .runner.coverage import SEEDS_ENOUGH, unreached
from .runner.explain import explain
from .runner.flags import Fixed
from .runner.many import Summary, Tally, run_many
from .runner.run import Result, Scenario, draw_scenario, run_scenario
from .tools.studies.command import capacity, membership, staleness
from .tools.studies.large_cluster import scale
from .tools.studies.speed import speed
from .world import paths

Output = Literal["table", "json"]
_EXIT = {"held": 0, "violated": 1, "unknown": 2}
_EXIT_USAGE = 2
"""The same exit code as for an unknown verdict, because nothing was checked."""
_SHOWN_LIMIT = 20


def one(
    *words: Annotated[str, cyclopts.Parameter(show=False, allow_leading_hyphen=True)],
    seed: Annotated[
        int | None, cyclopts.Parameter(help="Run the random faults of one seed, and check every invariant.")
    ] = None,
    output: Output = "table",
    faults_shown: Annotated[bool, cyclopts.Parameter(name="--schedule", help="Print the fault schedule.")] = False,
    verbose: Annotated[bool, cyclopts.Parameter(help="Print how often the checkers used each exemption.")] = False,
    fixed: Fixed | None = None,
) -> int:
    """Run one seed.

    Options that are not given are drawn from the seed. Exits with 0 if all invariants held, 1 if one was violated, and
    2 if the outcome is unknown.
    """
    if words and words[0].startswith("-"):
        raise InvalidOption(f"unknown option {words[0]!r} (see --help)")
    if words:
        command = shlex.join(["dynacache", "sim", "play", *words])
        raise InvalidOption(f"{words[0]!r} is not a command; to play it as a scenario, run `{command}`")
    if seed is None:
        raise InvalidOption(
            "to play a scenario, run `dynacache sim play split-brain`; to run random faults, give --seed"
        )
    scenario = draw_scenario(seed, **(fixed or Fixed()).values())
    if faults_shown:
        _say(to_json(scenario.faults))
    if output == "table":
        _print_setup(scenario)
    result = run_scenario(scenario)
    if output == "json":
        _say(json.dumps(_as_map(result), sort_keys=True))
    else:
        _print_details(result, verbose)
        _say(result.line)
    return _EXIT[result.verdict]


def many(
    *,
    seeds: Annotated[int, cyclopts.Parameter(help="Number of seeds.")],
    first: Annotated[int, cyclopts.Parameter(help="First seed.")] = 1,
    jobs: Annotated[int, cyclopts.Parameter(help="Processes; 0 for one per core.")] = 0,
    output: Output = "table",
    coverage: Annotated[bool, cyclopts.Parameter(help="Print how often each rare branch was reached.")] = False,
    require_coverage: Annotated[bool, cyclopts.Parameter(help="Fail if a rare branch was never reached.")] = False,
    brief: Annotated[bool, cyclopts.Parameter(negative=(), help="Print only failures and the last line.")] = False,
    fixed: Fixed | None = None,
) -> int:
    """Run many seeds and print a summary.

    With 300 or more seeds and no fixed options, it also fails if a rare branch was never reached. With fewer, use
    --require-coverage, which adds directed scenarios for these branches.
    """
    values = (fixed or Fixed()).values()
    count = jobs or _cores()
    console = Console(stderr=True)
    with Progress(
        TextColumn("{task.description}"),
        BarColumn(),
        MofNCompleteColumn(),
        TextColumn("{task.fields[speed]}"),
        TimeRemainingColumn(),
        console=console,
        disable=output == "json" or not console.is_terminal,
    ) as bar:
        task = bar.add_task("seeds", total=seeds, speed="")

        def progress(tally: Tally, summary: Summary) -> None:
            rate = f"{tally.seeds / tally.real_s:.1f} seeds/s {tally.virtual_s / tally.real_s:.0f} virtual s/s"
            bar.update(task, advance=1, speed=rate)
            if summary.verdict != "held" and output == "table" and len(tally.failures) <= _SHOWN_LIMIT:
                bar.console.print(_failure_line(summary), highlight=False, markup=False)

        tally = run_many(first, seeds, count, values, progress)
    is_complete = tally.seeds == seeds
    checks_coverage = require_coverage or (tally.seeds >= SEEDS_ENOUGH and not values)
    scenarios = DIRECTED if require_coverage else BEYOND_SEEDS
    verdicts = tally.verdicts + (_run_directed(scenarios, tally) if checks_coverage and is_complete else Counter())
    if output == "json":
        _say(json.dumps(_tally_map(tally), sort_keys=True))
    elif brief:
        _say(tally.line)
    else:
        _print_counts(tally.coverage if coverage else used(tally.coverage))
        _print_shares(tally.coverage)
        _say(paths.summary(tally.coverage))
        _say(tally.line)
    missing = unreached(tally.coverage) if checks_coverage else []
    for name in missing:
        sys.stderr.write(f"never reached: {name}\n")
    if verdicts["violated"] or (missing and is_complete):
        return _EXIT["violated"]
    return _EXIT["unknown" if verdicts["unknown"] or not is_complete else "held"]


def _build_app(*, lists_maintainers_tools: bool) -> cyclopts.App:
    built = cyclopts.App(
        name="sim",
        help="Show what network partitions and other faults do to a cluster's clients, in virtual time.\n\n"
        "Begin with: dynacache sim play split-brain",
        version_flags=[],
    )
    scenarios = cyclopts.Group.create_ordered("Scenarios")
    register_play(built)
    for name in built:
        built[name].group = scenarios

    estimates = cyclopts.Group.create_ordered("Estimates")
    for estimate in (capacity, membership, staleness):
        built.command(estimate, group=estimates)

    tools = cyclopts.Group.create_ordered("For the maintainers of dynacache", show=lists_maintainers_tools)
    built.command(many, name="run", group=tools)
    for tool in (explain, scale, speed):
        built.command(tool, group=tools)
    built.default(one)
    built.group_parameters = cyclopts.Group.create_ordered("Options of a single seed", show=lists_maintainers_tools)
    return built


app = _build_app(lists_maintainers_tools=False)
"""`dynacache sim`. It also runs the commands that it does not list, so that anyone can replay a seed."""


def _run_directed(scenarios: Sequence[Directed], tally: Tally) -> Counter[str]:
    """Add the rare branches that the directed scenarios reach to a tally, and return their verdicts."""
    verdicts: Counter[str] = Counter()
    for directed in scenarios:
        for summary in directed.runs():
            verdicts[summary.verdict] += 1
            tally.coverage.update({name: summary.coverage.get(name, 0) for name in directed.branches})
            if summary.verdict != "held":
                sys.stderr.write(f"directed scenario '{directed.name}', {_failure_line(summary)}\n")
    return verdicts


def main(arguments: Sequence[str] | None = None) -> None:
    """Run `python -m sim` and exit."""
    run_command(_build_app(lists_maintainers_tools=True), arguments)


def run_command(command: cyclopts.App, arguments: Sequence[str] | None = None) -> None:
    """Run a command line and exit. A usage error prints one line and exits with 2."""
    try:
        code = command(arguments, exit_on_error=False, print_error=False, result_action="return_value")
    except (cyclopts.CycloptsError, DynacacheError, ValueError) as error:
        sys.stderr.write(f"sim: {' '.join(str(error).split())} (see --help)\n")
        code = _EXIT_USAGE
    except BrokenPipeError:
        code = 1
    except KeyboardInterrupt:
        code = 130
    sys.exit(code if isinstance(code, int) else 0)


def _say(text: str) -> None:
    sys.stdout.write(f"{text}\n")


def _print_counts(counts: Mapping[str, int]) -> None:
    for name in sorted(counts):
        _say(f"{counts[name]:10d}  {name}")


def _print_shares(coverage: Mapping[str, int]) -> None:
    for line in shares.table(coverage):
        _say(line)


def _print_setup(scenario: Scenario) -> None:
    options = scenario.options
    workers = f" ({options.workers} per machine)" if options.workers > 1 else ""
    size = f"{counted(options.nodes, 'node')}{workers} in {counted(options.zones, 'zone')}"
    disks = f"disks with fsync={options.fsync}" if options.fsync else "no disks"
    levels = f"writes at {Level(options.write_level)}, reads at {Level(options.read_level)}"
    latency = seconds(options.delay_minimum_s + options.delay_mean_s)
    _say(f"Cluster  {size}, {counted(options.replication_factor, 'replica')} of each key, {disks}")
    _say(f"Network  latency {latency}, {options.loss_rate * 100:g}% packet loss")
    _say(f"Load     {counted(options.clients, 'client')} for {seconds(options.duration_s)}, by default {levels}")
    for text in [described(fault) for fault in scenario.faults] or ["none"]:
        _say(f"Fault    {text}")
    _say("")


def _print_details(result: Result, verbose: bool) -> None:
    """Print the details that precede the last line."""
    for violation in result.violations[:_SHOWN_LIMIT]:
        key = "" if violation.key is None else f", key {violation.key!r}"
        _say(f"Violated: {titled(violation.invariant)}{key}: {violation.text}")
    if len(result.violations) > _SHOWN_LIMIT:
        _say(f"... and {len(result.violations) - _SHOWN_LIMIT} more")
    if verbose:
        _print_counts(used(result.coverage))
    _print_shares(result.coverage)
    if result.reason:
        _say(f"reason: {result.reason}")
    _say(f"{result.operations} operations, {result.events} events, {result.virtual_s:.1f} virtual s")


def _failure_line(summary: Summary) -> str:
    first = f" {summary.violations[0][0]}: {summary.violations[0][1]}"[:200] if summary.violations else ""
    return f"seed {summary.seed} {summary.verdict}{first or ' ' + summary.reason}"


def _as_map(result: Result) -> dict[str, Any]:
    violations = [
        {"invariant": each.invariant, "key": repr(each.key), "text": each.text, "sequences": list(each.sequences)}
        for each in result.violations
    ]
    return {
        "seed": result.seed,
        "verdict": result.verdict,
        "trace": result.trace_hash,
        "violations": violations,
        "coverage": result.coverage,
        "virtual_s": result.virtual_s,
        "operations": result.operations,
        "reason": result.reason,
    }


def _tally_map(tally: Tally) -> dict[str, Any]:
    return {
        "seeds": tally.seeds,
        "verdicts": dict(tally.verdicts),
        "virtual_s": tally.virtual_s,
        "real_s": tally.real_s,
        "operations": tally.operations,
        "coverage": dict(tally.coverage),
        "failures": [attrs.asdict(each) for each in tally.failures],
        "traces": tally.traces,
    }


def _cores() -> int:
    from multiprocessing import cpu_count

    return cpu_count()
