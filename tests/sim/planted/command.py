"""The command that hunts the planted bugs. An interrupt stops the search and prints the results so far."""

import json
import multiprocessing
import queue
import signal
import sys
import time
from collections.abc import Iterator
from typing import Annotated, Literal

import attrs
import cyclopts
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn
from rich.table import Table

from tests.sim.planted.catalogue import BUGS, searched
from tests.sim.planted.hunting import Caught, Chunk, Hunts, Searched

Output = Literal["table", "markdown", "json"]


def planted(
    *,
    seeds: Annotated[int, cyclopts.Parameter(help="Maximum random seeds to try per bug; 0 for none.")] = 200,
    first: Annotated[int, cyclopts.Parameter(help="First seed.")] = 1,
    only: Annotated[tuple[str, ...], cyclopts.Parameter(help="Test only this bug; repeatable.")] = (),
    jobs: Annotated[int, cyclopts.Parameter(help="Processes; 0 for one per core.")] = 0,
    output: Output = "table",
) -> int:
    """Check that the checkers catch deliberately planted bugs.

    Runs each bug in its directed scenario and in random seeds. Exits with 1 if a directed scenario misses its bug.
    """
    unknown = [name for name in only if name not in BUGS]
    if unknown:
        raise ValueError(f"--only: got {unknown[0]!r}, expected one of {', '.join(BUGS)}")
    if seeds < 0:
        raise ValueError(f"--seeds: got {seeds}, expected 0 or more")
    hunts = Hunts([BUGS[name] for name in dict.fromkeys(only or BUGS)], first, seeds)
    whole = _hunt(hunts, jobs or multiprocessing.cpu_count(), quiet=output == "json")
    found = hunts.known()
    if output == "json":
        _say(json.dumps([attrs.asdict(caught) for caught in found]))
    elif output == "markdown":
        _print_markdown(found)
    else:
        _print_table(found)
    missed = sum(not caught.directed for caught in found)
    rare = sum(bool(caught.seeds) and caught.seed is None for caught in found)
    if output != "json":
        end = "" if whole else "; interrupted, results are partial"
        _say(f"{len(found)} planted bugs: {len(found) - missed} caught by scenario, {rare} rare in random seeds{end}")
    return 1 if missed else 0


def _hunt(hunts: Hunts, jobs: int, *, quiet: bool) -> bool:
    """Search for all bugs and print each result. Return whether the search finished."""
    console, began_s, tried = Console(stderr=True), time.monotonic(), 0
    columns = (
        TextColumn("bugs"),
        BarColumn(),
        MofNCompleteColumn(),
        TimeElapsedColumn(),
        TextColumn("{task.fields[speed]}"),
    )
    with Progress(*columns, console=console, disable=quiet or not console.is_terminal) as bar:
        task = bar.add_task("bugs", total=len(hunts.bugs), speed="")
        try:
            for ended in _ended(hunts.chunks(), jobs):
                tried += ended.tried
                caught = hunts.take(ended)
                speed = f"{tried / max(1e-9, time.monotonic() - began_s):.1f} seeds/s"
                bar.update(task, advance=caught is not None, speed=speed)
                if caught is not None and not quiet:
                    words = f"{time.monotonic() - began_s:7.0f} s  {caught.name} ({caught.invariant}): {caught.found}"
                    bar.console.print(words, highlight=False, markup=False, soft_wrap=True)
        except KeyboardInterrupt:
            return False
    return True


def _ended(chunks: Iterator[Chunk], jobs: int) -> Iterator[Searched]:
    """Run chunks in worker processes. Each is taken only when a worker is free, so that it reflects the latest
    results.
    """
    if jobs == 1:
        yield from map(searched, chunks)
        return
    ended: queue.SimpleQueue[Searched | BaseException] = queue.SimpleQueue()
    with multiprocessing.get_context("spawn").Pool(jobs, initializer=_ignore_interrupts) as pool:
        running = 0
        while True:
            while running < jobs and (chunk := next(chunks, None)) is not None:
                pool.apply_async(searched, (chunk,), callback=ended.put, error_callback=ended.put)
                running += 1
            if not running:
                return
            result = ended.get()
            running -= 1
            if isinstance(result, BaseException):
                raise result
            yield result


def _ignore_interrupts() -> None:
    """The parent takes the interrupt; workers are ended with the pool."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)


def _print_table(found: list[Caught]) -> None:
    table = Table("planted bug", "invariant", "directed scenario", "random seeds")
    for caught in found:
        table.add_row(*caught.row)
    Console(width=_width()).print(table)


def _print_markdown(found: list[Caught]) -> None:
    _say("| planted bug | description | invariant | directed scenario | random seeds |\n|---|---|---|---|---|")
    for caught in found:
        name, *rest = caught.row
        _say(f"| {name} | {BUGS[name].description} | {' | '.join(rest)} |")


def _width() -> int | None:
    """Limit the table's width only on a terminal."""
    return None if sys.stdout.isatty() else 120


def _say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
