"""Five nodes at default settings detect a crash while serving, and declare no live node dead under CPU load.

`dynacache sim membership` measures detection times. `DYNACACHE_TEST_LOAD_SECONDS` lengthens the load test.
"""

import os
import subprocess
import sys
import threading
import time
from functools import partial

import attrs
import pytest

from dynacache.common.wire.messages import DONE, GET, SET, VALUE
from tests.processes.nodes import Nodes, Process, free_ports, until

pytestmark = [pytest.mark.processes, pytest.mark.slow]

LOAD_SECONDS = int(os.environ.get("DYNACACHE_TEST_LOAD_SECONDS", "15"))


@attrs.define(eq=False)
class Traffic:
    """One client that writes and reads at quorum, one request after the other, until told to stop."""

    node: Process
    failed: list[object] = attrs.field(factory=list)
    count: int = 0
    _stop: threading.Event = attrs.field(factory=threading.Event)
    _thread: threading.Thread = attrs.field(init=False)

    def __enter__(self) -> "Traffic":
        self._thread = threading.Thread(target=self._run)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def _run(self) -> None:
        with self.node.call(timeout_s=60.0) as caller:
            while not self._stop.is_set():
                key = b"%d-key-%d" % (self.node.port, self.count % 500)
                # Under an operation id, as clients send it: what a dying node may have applied is asked again.
                operation_id = b"%d-%d" % (self.node.port, self.count)
                wrote = caller.ask(SET, 1, key, 1, b"value-%d" % self.count, 2, 0, 0, 0, 0, None, operation_id)
                read = caller.ask(GET, 2, key, 2)
                if wrote[0] != DONE or read[0] != VALUE or read[3] != b"value-%d" % self.count:
                    self.failed += [wrote, read]
                self.count += 1
                time.sleep(0.005)


def seen_ms(watcher: Process, victim: Process, states: tuple[str, ...]) -> int | None:
    """When one node first held another for one of these states."""
    lines = [line for line in watcher.log("member.changed") if line["node"].endswith(f":{victim.port}")]
    return min((line["time_ms"] for line in lines if line["state"] in states), default=None)


def test_a_killed_node_is_declared_dead_while_requests_go_on(nodes: Nodes) -> None:
    processes = nodes.found(free_ports(5))
    victim, others = processes[0], processes[1:]
    with Traffic(others[0]) as traffic, Traffic(others[1]) as more:
        until(lambda: traffic.count > 50 and more.count > 50, 60, "traffic flows")
        victim.kill()
        for other in others:
            until(partial(seen_ms, other, victim, ("dead",)), 60, "every node declares it dead")
        flowing = traffic.count
        until(lambda: traffic.count > flowing + 50, 60, "traffic flows on")
    for each in (traffic, more):
        assert each.failed == []
    back = nodes.start(victim.port, "--seed", f"127.0.0.1:{others[0].port}")
    nodes.agree([back, *others])


def test_no_live_node_is_held_dead_under_load(nodes: Nodes) -> None:
    processes = nodes.found(free_ports(5))
    burning = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in range(2)]
    try:
        with Traffic(processes[0]) as traffic:
            time.sleep(LOAD_SECONDS)
    finally:
        for burner in burning:
            burner.kill()
            burner.wait()
    # What is promised here concerns the members; requests may well be late on a machine that has no time for them.
    assert traffic.count > 0
    for process in processes:
        changes = process.log("member.changed")
        assert [line for line in changes if line["state"] == "dead"] == []
