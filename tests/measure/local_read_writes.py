"""Prints what local reads cost saturating writes: `python -m tests.measure.local_read_writes`. Use an idle machine.

Two clusters of three zones run on loopback, and take turns. The ratio is the rate with local reads over that without.
"""

import argparse
import operator
import statistics
from functools import partial

from docs.measure.redis_protocol import SET, calibrated
from docs.measure.tables import markdown, number, quotient
from dynacache.cli.bench.load.generator import fill
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.rounds import cluster_job, run_checked, run_rounds
from dynacache.cli.bench.systems import our_cluster
from dynacache.cli.bench.throughput import load_fields
from dynacache.cli.harness.processes import terminate_as_exit

OWN_ZONE = "network.zone=z{port}"
DEPTHS = (1, 16)


def native_round(options, cluster, depth):
    job = cluster_job(options, cluster, depth=depth, **load_fields(options))
    fill(job)
    return lambda: run_checked(job).rate


def redis_round(options, cluster, depth):
    return calibrated(options, cluster.resp_ports[0], SET, depth)


def measure(options):
    """Return the rates of the rounds, by load and cluster."""
    started = partial(our_cluster, options, resp=True)
    with started([OWN_ZONE]) as plain, started([OWN_ZONE, "cluster.local_reads=true"]) as local:
        clusters = {"without": plain, "with": local}
        cases = {
            f"{name}, depth {depth}": {side: round_of(options, cluster, depth) for side, cluster in clusters.items()}
            for name, round_of in {"Native set": native_round, "Redis SET": redis_round}.items()
            for depth in DEPTHS
        }
        return run_rounds(cases, options.rounds_wanted, operator.call)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--seconds", type=float, default=1.0)
    arguments = parser.parse_args()
    with terminate_as_exit():
        rates = measure(BenchOptions(rounds=arguments.rounds, seconds=arguments.seconds))
    rows = []
    for load, sides in rates.items():
        medians = [number(statistics.median(rounds)) for rounds in sides.values()]
        rows.append([load, *medians, quotient(sides["with"], sides["without"], "{:.2f}".format)])
    print(markdown(["Sets per second", "Without local reads", "With", "Ratio"], rows))  # noqa: T201


if __name__ == "__main__":
    main()
