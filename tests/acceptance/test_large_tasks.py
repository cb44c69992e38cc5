"""An unmodified Celery worker with arguments and results of several megabytes."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

import dynacache
from tests.processes.nodes import HOST, PATIENT_NODE, free_ports, nodes_in
from tests.server.gateway.resp.link import port_of

pytestmark = [pytest.mark.processes, pytest.mark.slow, pytest.mark.timeout(300)]

APPLICATIONS = Path(__file__).with_name("task_queues")
WORKER = "-m celery -A celery_sizes_app worker --pool solo --without-mingle"


@pytest.fixture
def processes(tmp_path):
    with nodes_in(tmp_path) as nodes:
        yield nodes.found(free_ports(3), "--memory", "512MiB", "--resp-port", "0", *PATIENT_NODE)


def test_large_results_arguments_and_chords_work_on_nodes_of_512_mebibytes(processes, libraries):
    with dynacache.Client(f"{HOST}:{processes[0].port}", timeout=30) as cache:
        cache.namespace("1").configure({"colocated": True, "eviction": "noeviction"})

    def through(process):
        environment = {"PYTHONPATH": libraries, "QUEUE_URL": f"redis://{HOST}:{port_of(process)}/1"}
        return {"cwd": APPLICATIONS, "env": os.environ | environment}

    with subprocess.Popen([sys.executable, *WORKER.split()], **through(processes[0])) as worker:
        try:
            output = subprocess.check_output([sys.executable, "celery_sizes_app.py"], **through(processes[1]))
        finally:
            worker.kill()
    assert json.loads(output) == {"result": 5_000_000, "argument": [5_000_000], "chord": [100_000] * 40}
