"""Three machines with two workers each, under mixed load and one fault at a time. See docs/contributing.md.

The full machines are upgraded from the previous release, and then get Redis Cluster clients too. A run of five minutes
or more restarts them in turn again, also without the complete check. New counters and queues in the evicting namespace
must survive each round. A broken link, a slow disk and a spike of writes at five times the capacity follow, and then
other faults until the duration is over. All kinds fit into about eleven minutes. The report names those left out.

The run fails on a crash, an exceeded memory limit, an unexplained error, a failed call in a planned restart, or a
value, count or job that the guarantees rule out. It also fails if service does not return after the spike, or if a
write that was refused as busy was applied. At the end, no write may stay in doubt, and only the patrol may run. Near a
fault or slow call, reads below ``strict_quorum`` may lag by 5 s, and degraded ones by any time, so a busy machine
relaxes some checks. For a violation it prints the key's history and keeps the logs.

Few sets take the direct write, because every key lacks an owner while one of the three machines is away.

Exits with 0 if everything held, 1 if not, and 2 if this machine cannot run it.
"""

import argparse
import contextlib
import gc
import os
import random
import resource
import shutil
import sys
import tempfile
from pathlib import Path

from dynacache.cli.harness.network_lab import NamespacesRefused, enter, lab_of
from dynacache.cli.harness.processes import ProcessGroup, terminate_as_exit
from dynacache.common.parsing import parse_duration
from tests.acceptance import releases
from tests.soak import report
from tests.soak.cluster import HOSTS, MACHINES, Cluster, SoakFailed
from tests.soak.faults import STORM_OPEN_CONNECTIONS
from tests.soak.run import Soak


class CannotRun(Exception):
    """This machine lacks something."""


def say(line):
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def stop_full_collections():
    """One would traverse the whole history, and stop every client for seconds while its timeout runs."""
    young, middle, _ = gc.get_threshold()
    gc.set_threshold(young, middle, 2**31 - 1)


def unpack_previous_release(folder):
    try:
        releases.unpack(releases.PREVIOUS, folder)
    except releases.NotInHistory as needed:
        raise CannotRun(needed) from needed
    return folder


def keep_evidence(group, history, findings):
    folder = Path(tempfile.mkdtemp(prefix="dynacache-soak-"))
    for path in group.folder.glob("*.log"):
        shutil.copy(path, folder)
    events = sorted([*history.faults, *history.calls], key=lambda event: event.began)
    (folder / "history.txt").write_text("".join(f"{event}\n" for event in events))
    (folder / "violations.txt").write_text("".join(f"{line}\n" for line in report.every_violation(findings)))
    return folder


def run(stack, seconds, seed, local_reads):
    """Return whether everything held."""
    if shutil.which("haproxy") is None:
        raise CannotRun("HAProxy (Debian: apt-get install haproxy)")
    try:
        lab = stack.enter_context(lab_of(HOSTS, "soak"))
    except NamespacesRefused as refused:
        raise CannotRun(f"Linux network namespaces, which take root and iproute2: {refused}") from refused
    group = stack.enter_context(ProcessGroup())
    previous_release = unpack_previous_release(group.folder / "previous")
    enter(lab.namespace("client"))
    soak = Soak(Cluster(lab, group, local_reads), seed, say)
    problems = []
    try:
        soak.run(previous_release, seconds)
    except SoakFailed as failure:
        problems.append(f"VIOLATION at {soak.history.now():.3f}: {failure}")
    findings = report.findings_of(soak)
    problems += report.violations(soak.history, findings)
    for line in (*report.figures(soak, findings), *problems):
        say(line)
    if problems:
        say(f"The logs, all calls and all violations are in {keep_evidence(group, soak.history, findings)}")
    return not problems


def main():
    parser = argparse.ArgumentParser("just soak", description=__doc__)
    parser.add_argument("duration", nargs="?", default="20m", help="such as 3m; the default is %(default)s")
    parser.add_argument("seed", nargs="?", type=int, default=random.randrange(10**6), help="random by default")
    parser.add_argument("--local-reads", action="store_true", help="put each machine into a zone, and read locally")
    arguments = parser.parse_args()
    if arguments.local_reads:
        os.environ["DYNACACHE_ZONE"] = MACHINES[0]
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    if os.environ.get("DYNACACHE_COMPILED") == "1":
        del os.environ["DYNACACHE_COMPILED"]  # The previous release runs as pure Python.
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most_files, 10 * STORM_OPEN_CONNECTIONS), most_files))
    stop_full_collections()
    repeat = f"just soak {arguments.duration} {arguments.seed}" + " --local-reads" * arguments.local_reads
    say(repeat)
    try:
        with terminate_as_exit(), contextlib.ExitStack() as stack:
            held = run(stack, parse_duration(arguments.duration, "duration"), arguments.seed, arguments.local_reads)
    except CannotRun as missing:
        say(f"The soak needs {missing}")
        return 2
    say(f"{'PASSED' if held else 'FAILED'}: {repeat}")
    return 0 if held else 1


if __name__ == "__main__":
    sys.exit(main())
