"""Backlogs of scheduled tasks, with the settings that the Redis guide recommends."""

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import dynacache
from tests.processes.nodes import HOST, PATIENT_NODE, ROOT, free_ports, nodes_in, until
from tests.server.gateway.resp.link import Link, port_of

pytestmark = [pytest.mark.processes, pytest.mark.slow, pytest.mark.timeout(600)]

APPLICATIONS = Path(__file__).with_name("task_queues")
CELERY = "celery -A celery_backlog_app worker --concurrency 1 --without-mingle"
DRAMATIQ = "dramatiq dramatiq_backlog_app --processes 1"
PREFETCH = 200
DELAYED = "dramatiq:default.DQ"
HEARTBEATS = "dramatiq:__heartbeats__"


class Queue:
    """A node with a database for tasks, and the processes that use it."""

    def __init__(self, node, libraries, folder, stack):
        self.node = node
        self.stack = stack
        self.runs_path = folder / "runs"
        self.runs_path.touch()
        self.log = stack.enter_context((folder / "workers.log").open("w"))
        self.ask = stack.enter_context(Link(port_of(node)))
        self.ask("SELECT 1")
        self.environment = os.environ | {
            "PYTHONPATH": libraries,
            "QUEUE_URL": f"redis://{HOST}:{port_of(node)}/1",
            "QUEUE_RUNS": str(self.runs_path),
            "dramatiq_delay_queue_prefetch": str(PREFETCH),
        }

    def produce(self, library, *numbers):
        command = [sys.executable, f"{library}_backlog_app.py", *map(str, numbers)]
        return subprocess.check_output(command, cwd=APPLICATIONS, env=self.environment)

    def start(self, command, **variables):
        options = {"cwd": APPLICATIONS, "env": self.environment | variables, "start_new_session": True}
        worker = subprocess.Popen([sys.executable, "-m", *command.split()], stdout=self.log, stderr=self.log, **options)
        self.stack.callback(kill, worker)
        return worker

    def runs(self):
        return sorted(map(int, self.runs_path.read_text().split()))

    def held(self):
        """Return the delayed messages that each Dramatiq worker holds, by the key of its set."""
        return {key: self.ask("SMEMBERS", key) for key in self.ask("KEYS dramatiq:__acks__.*.DQ")}

    def refusals(self):
        rows = self.node.report("node")["limits"]
        return [(row["limit"], row["key"]) for row in rows if row["limit"] != "collection_nearly_full"]


def kill(worker):
    with contextlib.suppress(ProcessLookupError):
        os.killpg(worker.pid, signal.SIGKILL)
    worker.wait()


@pytest.fixture
def queue(missing, tmp_path):
    reason = f"set DYNACACHE_TEST_QUEUES as {APPLICATIONS / 'requirements.txt'} describes"
    libraries = os.environ.get("DYNACACHE_TEST_QUEUES") or missing("queues", reason)
    with nodes_in(tmp_path) as nodes, contextlib.ExitStack() as stack:
        (node,) = nodes.found(free_ports(1), "--resp-port", "0", *PATIENT_NODE)
        with dynacache.Client(f"{HOST}:{node.port}", timeout=30) as cache:
            cache.namespace("1").configure({"colocated": True})
        yield Queue(node, libraries, tmp_path, stack)


def test_the_guide_has_these_settings():
    guide = (ROOT / "docs/guides/task-queues.md").read_text()
    assert f"dramatiq_delay_queue_prefetch={PREFETCH} " in guide


def check_dramatiq(queue, due, later):
    queue.produce("dramatiq", due, later)
    queue.start(DRAMATIQ)
    until(lambda: len(queue.runs()) >= due or queue.refusals(), 500, "the due messages have run", 0.2)
    assert queue.refusals() == []
    assert queue.runs() == list(range(due))


def test_dramatiq_runs_the_due_messages_of_a_backlog(queue):
    check_dramatiq(queue, due=10, later=2_490)


@pytest.mark.parametrize(("due", "later"), [(2_500, 0), (500, 19_500)])
def test_a_long_dramatiq_backlog_is_worked_off(queue, due, later):
    check_dramatiq(queue, due, later)


def test_recovery_returns_the_messages_of_a_dead_dramatiq_worker(queue):
    queue.produce("dramatiq", 0, PREFETCH)
    worker = queue.start(DRAMATIQ)
    ((dead_key, messages),) = until(queue.held, 120, "the worker holds them", 0.2).items()
    assert len(messages) == PREFETCH
    kill(worker)
    for name in queue.ask("ZRANGE", HEARTBEATS, 0, -1):
        queue.ask("ZADD", HEARTBEATS, 1, name)
    queue.start(DRAMATIQ, QUEUE_RECOVERS="1")
    until(lambda: queue.held().keys() - {dead_key}, 120, "the next worker holds them", 0.2)
    assert list(map(sorted, queue.held().values())) == [sorted(messages)]
    assert queue.refusals() == []


def test_recovery_of_many_dramatiq_workers_is_refused_and_works_by_hand(queue):
    workers = 20
    queue.produce("dramatiq", workers * PREFETCH, 0)
    for name in range(workers):
        queue.ask("SADD", f"dramatiq:__acks__.{name}.default.DQ", *queue.ask("LPOP", DELAYED, PREFETCH))
        queue.ask("ZADD", HEARTBEATS, 1, name)
    worker = queue.start(DRAMATIQ, QUEUE_RECOVERS="1")
    assert until(queue.refusals, 120, "the recovery is refused", 0.2) == [("script_too_large", "dramatiq")]
    kill(worker)
    assert queue.runs() == []

    for key, messages in queue.held().items():
        queue.ask("RPUSH", DELAYED, *messages)
        queue.ask("DEL", key)
    assert queue.ask("LLEN", DELAYED) == workers * PREFETCH
    queue.start(DRAMATIQ, QUEUE_RECOVERS="1")
    until(queue.runs, 120, "the messages run", 0.2)


@pytest.mark.parametrize("has_worker", [True, False], ids=["running worker", "late worker"])
def test_celery_loses_no_accepted_task_of_a_long_backlog(queue, has_worker):
    worker = queue.start(CELERY) if has_worker else None
    accepted = int(queue.produce("celery", 130, 100_000))
    assert 90 < accepted < 110
    worker = worker or queue.start(CELERY)
    until(lambda: queue.ask("HLEN unacked") == accepted, 200, "the worker holds them all", 0.2)
    assert int(queue.produce("celery", 1, 200_000)) == 0
    worker.terminate()
    assert worker.wait(200) == 0
    assert (queue.ask("HLEN unacked"), queue.ask("LLEN celery")) == (0, accepted)
    assert queue.refusals() == [("collection_full", "celery")]
