"""Prints the CPU time of every command on small and large inputs, beside Redis: `python -m tests.measure.costs`.

Two kinds of rows are marked with `!` and counted: those that are flat in Redis but grow more than tenfold from the
first size to the last, and those that take over 100 times Redis's CPU time at any size. The exit code is 1 if more
rows do than the targets allow, or if a row fails.

A figure is the CPU time of all server processes for one call, so it needs no idle machine, but a busy one adds noise.
Redis has two replicas. `rows.py` has the table. Needs Linux and `redis-server`.
"""

import argparse
import json
import re
import sys
import time
from itertools import groupby
from pathlib import Path

import attrs

from tests.measure.costs.inputs import SIZES, Inputs
from tests.measure.costs.report import Result, is_within_targets, summary, table
from tests.measure.costs.rows import CASES
from tests.measure.costs.servers import Refused, running_servers
from tests.measure.costs.timing import measure


def parse_options(arguments):
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", default=[""], metavar="REGEX", help="such as '^lists' or 'python.*scan'")
    parser.add_argument("--sizes", nargs="+", default=["small", "medium", "large"], choices=list(SIZES))
    parser.add_argument("--nodes", type=int, default=3, help="with more than 3, some requests are forwarded")
    parser.add_argument("--top", type=int, metavar="COUNT", help="print only the worst rows")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also save every figure")
    options = parser.parse_args(arguments)
    try:
        options.cases = [case for case in CASES if any(re.search(each, case.title) for each in options.only)]
    except re.error as error:
        parser.error(f"--only: {error}")
    if not options.cases:
        parser.error("--only: no row matches")
    options.sizes = [size for size in SIZES if size in options.sizes]
    return options


def measure_group(results, size, ours, redis):
    """Measure rows that share their inputs."""
    with Inputs(ours, SIZES[size]) as our_inputs, Inputs(redis, SIZES[size]) as redis_inputs:
        for result in results:
            try:
                result.costs[size] = measure(result.case, our_inputs, redis_inputs)
            except Refused as error:
                result.errors.append(f"{size}: {error}")


def main(arguments=None):
    options = parse_options(arguments)
    results = [Result(case) for case in options.cases]
    with running_servers(options.nodes) as (ours, redis):
        for group, members in groupby(results, lambda result: result.case.group):
            began_s = time.monotonic()
            of_group = list(members)
            for size in options.sizes:
                measure_group(of_group, size, ours, redis)
            sys.stderr.write(f"{group}: {len(of_group)} rows in {time.monotonic() - began_s:.0f} s\n")
    sys.stdout.write(table(results, options.sizes, options.top) + summary(results))
    if options.json:
        saved = {each.case.title: {size: attrs.asdict(cost) for size, cost in each.costs.items()} for each in results}
        options.json.write_text(json.dumps(saved, indent=1))
    return 0 if is_within_targets(results) else 1


if __name__ == "__main__":
    sys.exit(main())
