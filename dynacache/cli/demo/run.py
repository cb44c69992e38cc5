"""Run the demo: start a cluster, load it, kill and restart a node, then read every acknowledged write back at quorum.

A node that the user kills takes the place of the scripted one, because the guarantees cover one failure at a time.

The exit code is 0 only if no request failed, no acknowledged write was lost and no read returned a wrong value.
"""

import json
import signal
import sys
import time
from collections.abc import Mapping
from typing import Any

import attrs

from dynacache.cli.demo.listing import introduce
from dynacache.cli.demo.options import DemoOptions
from dynacache.cli.demo.report import figures_of, passed, print_verdict
from dynacache.cli.demo.scaling import Scaling
from dynacache.cli.demo.screen import NodeRow, Screen, Snapshot
from dynacache.cli.demo.scripted import scripted_cluster
from dynacache.cli.harness.checker import acknowledged_keys, check_writes
from dynacache.cli.harness.local_cluster import LocalCluster
from dynacache.cli.harness.processes import StartFailed, terminate_as_exit, wait_until
from dynacache.cli.harness.read_back import read_back
from dynacache.cli.harness.resources import resident_bytes
from dynacache.cli.harness.traces import read_trace
from dynacache.cli.harness.workload import Counts, Shape, Workload
from dynacache.cli.output import show
from dynacache.client.io.blocking.client import Client
from dynacache.common.extensions.loading import slow_build_warning
from dynacache.errors import InvalidOption

_SNAPSHOT_INTERVAL_S = 0.5
_TRACE_LIMIT = 1_000_000
_RATE = 1500.0
_DEFAULTS = DemoOptions()
_TRACE_RATE_LIMIT = 2000.0
_REJOIN_TIMEOUT_S = 120.0
_STOPPED_BY_USER = (0, -signal.SIGKILL, -signal.SIGTERM, -signal.SIGINT)
"""Any other exit code is a crash."""


def demo(*, options: DemoOptions = _DEFAULTS) -> int:
    """Run the demo and return the exit code."""
    shape = shape_of(options)
    if options.json is not None and not options.json.absolute().parent.is_dir():
        raise InvalidOption(f"--json: got {options.json}, expected a file in an existing directory")
    if warning := slow_build_warning():
        print(f"dynacache demo: warning: {warning}", file=sys.stderr)
    try:
        with terminate_as_exit(), scripted_cluster(options) as cluster:
            with Screen() as screen:
                figures = _Demo(options, shape, cluster, screen).play()
            print_verdict(figures)
            if options.json is not None:
                options.json.write_text(json.dumps(figures, indent=2) + "\n", encoding="utf-8")
    except StartFailed as error:
        print(f"dynacache demo: {error}", file=sys.stderr)
        return 1
    if options.keep:
        print(f"\nThe cluster keeps running on {', '.join(cluster.addresses)}; logs are in {cluster.demo.folder}.")
        show(introduce(cluster.demo), "table")
    return 0 if passed(figures) else 1


def shape_of(options: DemoOptions) -> Shape:
    """Return the workload that the options describe."""
    keys: dict[bytes, int] = {}
    trace: list[int] = []
    if options.trace is None:
        keys = {b"demo:%08d" % number: number for number in range(options.keys)}
    else:
        try:
            trace = [keys.setdefault(key, len(keys)) for key in read_trace(options.trace, _TRACE_LIMIT)]
        except ValueError as error:
            raise InvalidOption(f"--trace: {error}") from error
    return Shape(
        keys=tuple(keys),
        trace=tuple(trace),
        zipf_exponent=options.zipf,
        read_share=options.read_share,
        value_bytes=options.value_bytes,
        rate=options.rate if options.rate is not None else _rate_of(trace, options.seconds),
        workers=options.workers,
        seed=options.seed,
    )


def _rate_of(trace: list[int], seconds: float) -> float:
    return min(_TRACE_RATE_LIMIT, len(trace) / seconds) if trace else _RATE


@attrs.define(eq=False)
class _Demo:
    """One run."""

    options: DemoOptions
    shape: Shape
    cluster: LocalCluster
    screen: Screen
    events: dict[str, float] = attrs.field(factory=dict)
    statistics: dict[int, Mapping[str, Any]] = attrs.field(factory=dict)
    earlier: tuple[float, Counts] = attrs.field(factory=lambda: (0.0, Counts()))
    evicted_by_killed: int = 0
    down: set[int] = attrs.field(factory=set)
    """The positions of the nodes that wait for their restart."""
    scaling: Scaling | None = None

    def __attrs_post_init__(self) -> None:
        if self.options.scale:
            self.scaling = Scaling(self.cluster, self.screen.say, self.options.seconds, self.events)

    def play(self) -> dict[str, Any]:
        """Carry out the script; return the figures."""
        self.screen.say(f"starting {self.options.nodes} nodes on {', '.join(self.cluster.addresses)}")
        self.cluster.start()
        self.screen.say(f"cluster ready after {self.cluster.wait_until_agreed():.1f} s")
        self.screen.say(f"dashboard and HTTP API: {self.cluster.url}")
        self.screen.say(f"Redis protocol: redis-cli -p {self.cluster.resp_ports[0]}")
        client = self.cluster.connect()
        try:
            return self._load_and_check(client)
        finally:
            client.close()

    def _load_and_check(self, client: Client) -> dict[str, Any]:
        workload = Workload(self.shape, client)
        began = time.monotonic()
        workload.start()
        try:
            elapsed = self._watch(workload, began)
        finally:
            ended = workload.stop()
        counts = workload.counts()
        crashes = [worker.crash for worker in workload.workers if worker.crash]
        if not ended:
            crashes.append("a worker did not finish its last request in time")
        self._await_rejoin(began)
        self._note_statistics()
        positions = acknowledged_keys(workload.journals)
        self.screen.say(f"reading back {len(positions):,} keys with acknowledged writes at quorum")
        readings = read_back(client, self.shape.keys, positions)
        verdict = check_writes(workload.journals, self.shape.keys, readings)
        self._note_statistics()
        evictions = self.evicted_by_killed
        evictions += sum(int(each.get("storage_evicted", 0)) for each in self.statistics.values())
        return figures_of(self.options, counts, verdict, elapsed, evictions, self.events, crashes)

    def _watch(self, workload: Workload, began: float) -> float:
        seconds = self.options.seconds
        scaling = self.scaling
        while (elapsed := time.monotonic() - began) < seconds or (scaling is not None and not scaling.is_over):
            self._check_nodes(elapsed)
            if self.down:
                if elapsed >= seconds * 2 / 3:
                    self._restart(elapsed)
            elif scaling is not None:
                scaling.step(elapsed)
            elif "killed_at_s" not in self.events and elapsed >= seconds / 3:
                self._kill(elapsed)
            self._note_statistics()
            self.screen.update(self._snapshot(workload, time.monotonic() - began))
            now = time.monotonic() - began
            changes = [seconds / 3, seconds * 2 / 3, seconds, now + _SNAPSHOT_INTERVAL_S]
            time.sleep(max(0.0, min(change for change in changes if change > elapsed) - now))
        return elapsed

    def _kill(self, elapsed: float) -> None:
        position = self.options.nodes // 2
        self.screen.say(f"SIGKILL to node {self.cluster.addresses[position]}")
        self._note_statistics()
        self.cluster.kill(position)
        self._note_down(position, elapsed)

    def _note_down(self, position: int, elapsed: float) -> None:
        self.evicted_by_killed += int(self.statistics.pop(position, {}).get("storage_evicted", 0))
        self.down.add(position)
        self.events.setdefault("killed_at_s", round(elapsed, 3))

    def _restart(self, elapsed: float) -> None:
        for position in sorted(self.down):
            self.screen.say(f"restarting {self.cluster.addresses[position]} with no data")
            self.cluster.restart(position)
            self.events["restarted_at_s"] = round(elapsed, 3)
        self.down.clear()

    def _check_nodes(self, elapsed: float) -> None:
        for position, child in enumerate(self.cluster.children):
            if child.running or position in self.down:
                continue
            code = child.process.returncode
            leaves = self.scaling is not None and self.scaling.is_leaving and position == self.scaling.position
            if leaves and code == 0:
                continue
            if code not in _STOPPED_BY_USER:
                raise StartFailed(f"{child.name} exited with code {code}: {child.said()}")
            self.screen.say(f"node {self.cluster.addresses[position]} was stopped from outside; the others go on")
            self._note_down(position, elapsed)
        if len(self.down) == self.cluster.count:
            raise StartFailed("all nodes were stopped")

    def _await_rejoin(self, began: float) -> None:
        def have_rejoined() -> bool:
            elapsed = time.monotonic() - began
            self._check_nodes(elapsed)
            self._restart(elapsed)
            reports = (self.cluster.report(position, "ready") for position in range(self.cluster.count))
            return all(report.get("ready") and not report["warming_partitions"] for report in reports)

        if not have_rejoined():
            self.screen.say("waiting until every node has rejoined and has its data")
            wait_until(have_rejoined, "a node did not rejoin", _REJOIN_TIMEOUT_S)
        if "restarted_at_s" in self.events:
            self.events["rejoined_at_s"] = round(time.monotonic() - began, 3)

    def _note_statistics(self) -> None:
        for position in range(self.cluster.count):
            if position not in self.down and (report := self.cluster.report(position, "statistics")):
                self.statistics[position] = {**report, **self.cluster.report(position, "ready")}

    def _snapshot(self, workload: Workload, elapsed: float) -> Snapshot:
        counts = workload.counts()
        earlier_s, earlier = self.earlier
        self.earlier = elapsed, counts
        recent = counts.latencies.since(earlier.latencies)
        return Snapshot(
            elapsed_s=elapsed,
            seconds=self.options.seconds,
            phase=self._phase(),
            requests=counts.requests,
            requests_per_s=(counts.requests - earlier.requests) / max(1e-9, elapsed - earlier_s),
            p50_ms=recent.percentile_ms(0.5),
            p99_ms=recent.percentile_ms(0.99),
            hit_ratio=counts.hit_ratio,
            failed=counts.failed,
            unknown=counts.unknown,
            nodes=tuple(self._node_rows()),
        )

    def _phase(self) -> str:
        if self.down:
            return "one node killed" if len(self.down) == 1 else f"{len(self.down)} nodes killed"
        if self.scaling is not None:
            return self.scaling.phase
        return "restarted" if "restarted_at_s" in self.events else "all nodes up"

    def _node_rows(self) -> list[NodeRow]:
        observer = self.cluster.report(min(set(range(self.cluster.count)) - self.down), "status")
        liveness = {member["address"]: member["state"] for member in observer.get("members", ())}
        rows = []
        for position, address in enumerate(self.cluster.addresses):
            killed = position in self.down
            report = {} if killed else self.statistics.get(position, {})
            state = liveness.get(address, "unknown")
            rows.append(
                NodeRow(
                    name=address,
                    liveness="killed" if killed and state == "alive" else state,
                    entries=int(report.get("storage_entries", 0)),
                    memory_bytes=0 if killed else resident_bytes(self.cluster.children[position].pid) or 0,
                    hints=sum(report.get("hints", {}).values()),
                    warming=int(report.get("warming_partitions", 0)),
                )
            )
        return rows
