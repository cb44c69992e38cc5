"""Unmodified task queues in a colocated database, with a worker and a producer at each of three nodes."""

import contextlib
import json
import os
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

import dynacache
from tests.processes.nodes import HOST, PATIENT_NODE, free_ports, nodes_in, until
from tests.server.gateway.resp.link import port_of

pytestmark = [pytest.mark.processes, pytest.mark.slow, pytest.mark.timeout(300)]

APPLICATIONS = Path(__file__).with_name("task_queues")
WORKERS = {
    "celery": "celery -A celery_app worker --pool prefork --concurrency 2 --prefetch-multiplier 1 -l info -n w{node}",
    "dramatiq": "dramatiq dramatiq_app --processes 1 --threads 2",
    "arq": "arq arq_app.WorkerSettings",
}
IN_FLIGHT = {"celery": 4 + 2, "dramatiq": 6 + 2 * 4, "arq": 2 + 2}
"""The tasks that the killed worker can hold, and those of one fetch by each of the other two."""


class Site:
    """The worker and the producer that use one node."""

    def __init__(self, library, port, folder, libraries, stack):
        self.log_path = folder / f"{library}-{port}.log"
        options = {
            "cwd": APPLICATIONS,
            "stderr": stack.enter_context(self.log_path.open("a")),
            "start_new_session": True,
            "text": True,
            "env": os.environ
            | {"PYTHONPATH": libraries, "QUEUE_URL": f"redis://{HOST}:{port}/1", "QUEUE_RUNS": str(folder / "runs")},
        }
        worker = [sys.executable, "-m", *WORKERS[library].format(node=port).split()]
        self.worker = stack.enter_context(subprocess.Popen(worker, stdout=options["stderr"], **options))
        producer = [sys.executable, f"{library}_app.py"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.producer = stack.enter_context(subprocess.Popen(producer, **pipes, **options))
        stack.callback(self.kill)

    def kill(self):
        for process in (self.worker, self.producer):
            if process.returncode is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()

    def start(self, action, numbers):
        print(json.dumps([action, list(numbers)]), file=self.producer.stdin, flush=True)

    def answer(self):
        line = self.producer.stdout.readline()
        assert line, self.log_path.read_text()
        return json.loads(line)


def batches(sites, first, count):
    return {site: range(first + at * count, first + (at + 1) * count) for at, site in enumerate(sites)}


def check_results(library, sites, first, runs):
    """Every task runs once and returns its result, while all sites compete."""
    for action in ("results", "chord") if library == "celery" else ("results",):
        work = batches(sites, first, 20 if action == "results" else 10)
        for site, numbers in work.items():
            site.start(action, numbers)
        for site, numbers in work.items():
            doubled = [2 * number for number in numbers]
            assert site.answer() == (doubled if action == "results" else sum(doubled))
        counted = runs()
        assert {counted[number] for numbers in work.values() for number in numbers} == {1}
        first += 500


@pytest.mark.parametrize("library", WORKERS)
def test_a_queue_works_through_all_nodes_and_after_its_coordinator_is_killed(library, libraries, tmp_path):
    def runs():
        return Counter(map(int, (tmp_path / "runs").read_text().split()))

    with nodes_in(tmp_path) as nodes, contextlib.ExitStack() as stack:
        processes = nodes.found(free_ports(3), "--resp-port", "0", *PATIENT_NODE)
        with dynacache.Client(f"{HOST}:{processes[0].port}", timeout=30) as cache:
            cache.namespace("1").configure({"colocated": True})
            first_owner = cache.namespace("1").owners("any")["owners"][0]
        processes.sort(key=lambda process: process.report()["node"] != first_owner)
        lost_site, *others = sites = [Site(library, port_of(each), tmp_path, libraries, stack) for each in processes]
        check_results(library, sites, 0, runs)

        for site, numbers in batches(others, 1000, 60).items():
            site.start("sent", numbers)
        until(lambda: sum(number >= 1000 for number in runs()) >= 10, 60, "tasks are running", 0.005)
        processes[0].kill()
        lost_site.kill()
        accepted = {number for site in others for number in site.answer()}
        assert len(accepted) >= 120 - len(others)

        check_results(library, others, 2000, runs)
        until(lambda: len(accepted - runs().keys()) <= IN_FLIGHT[library], 60, "the accepted tasks have run")
        assert [site.worker.poll() for site in others] == [None, None]
