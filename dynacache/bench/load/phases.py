"""Load for the memory and expiry benchmarks: mixed value sizes, generated as they are sent.

A pause is the gap between two replies (closed loop) or the wait of one request (open loop). It is reported by wall
time, and also bounded by the node's CPU time so that other processes do not count against it. The CPU clock of a
running process lags by up to one scheduler tick, which is added in the closed loop.
"""

import contextlib
import gc
import random
import selectors
import socket
import time
from collections import deque
from collections.abc import Mapping
from typing import Any

import attrs

from dynacache.bench.isolation import run_isolated
from dynacache.bench.load.connect import greeted
from dynacache.bench.load.job import percentile
from dynacache.cli.output import Table
from dynacache.harness.resources import TICK_S, cpu_seconds
from dynacache.wire.codec import frame_of_packed, pack_message
from dynacache.wire.framing import FrameReader
from dynacache.wire.messages import DELETE, DONE, ERROR, GET, MISS, PAYLOAD_RAW, SET, VALUE

__all__ = ["PAUSE_S", "SIZES", "Found", "Load", "Phase", "draw_size", "phases_table", "run_phase"]

PAUSE_S = 0.01
"""Pauses longer than this are counted."""

SIZES = ((0.70, 20, 400), (0.25, 500, 4_000), (0.05, 5_000, 66_000))
"""Shares of values, and their least and largest size in bytes; 2,600 bytes in the mean."""

_TIMEOUT_S = 10.0
_RECEIVE_BYTES = 262_144
_REPLIES = frozenset({VALUE, MISS, DONE, ERROR})
_READ_REPLIES = frozenset({VALUE, MISS})
_LEVEL_ONE = 1


@attrs.frozen
class Phase:
    """One phase of load on one node."""

    host: str
    port: int
    pid: int
    """The node's process, whose CPU clock is read."""
    first_key: int = 0
    key_count: int = 1_000
    fill: bool = False
    """Write every key once, in order, and stop; else draw keys evenly until the time is over."""
    seconds: float = 10.0
    set_share: float = 0.8
    delete_share: float = 0.1
    """The rest are reads."""
    value_bytes: int = 0
    """Size of all values; 0 for the mixture."""
    ends_at: float = 0.0
    """Wall-clock second at which the first written value expires; 0 for values that stay."""
    ends_within_s: float = 0.0
    """Expiry times are spread evenly over this many seconds after ``ends_at``."""
    connections: int = 4
    depth: int = 8
    rate: float = 0.0
    seed: int = 1


@attrs.frozen
class Found:
    """The measurements of one phase."""

    requests: int
    failures: int
    misses: int
    sent_bytes: int
    seconds: float
    p50_ms: float
    p99_ms: float
    longest_ms: float
    longest_busy_ms: float
    """The most that the node can have worked in a pause."""
    pauses: int
    """Pauses in which it can have worked for more than `PAUSE_S`."""
    cpu_s: float
    """Processor time that the node used."""
    reads: int = 0

    @property
    def rate(self) -> float:
        """Requests a second."""
        return self.requests / self.seconds if self.seconds else 0.0

    @property
    def cpu_rate(self) -> float:
        """Requests a second of the node's processor time: what a machine of its own would give, about."""
        return self.requests / self.cpu_s if self.cpu_s else 0.0

    @property
    def missing_share(self) -> float:
        """The miss ratio of the reads, which is also the fraction of sets that inserted."""
        return self.misses / self.reads if self.reads else 0.0


def draw_size(source: random.Random) -> int:
    """Return the size of a value of the mixture."""
    drawn = source.random()
    for share, least, largest in SIZES:
        if drawn < share:
            return source.randrange(least, largest)
        drawn -= share
    return SIZES[0][1]


@attrs.define(eq=False)
class _Lane:
    socket: socket.socket
    reader: FrameReader = attrs.field(factory=FrameReader)
    waiting: deque[tuple[float, float]] = attrs.field(factory=deque)
    """When each request without an answer was due, and the node's processor time then. Answers of one connection to
    one node at level one come in order."""


@attrs.define(eq=False)
class Load:
    """One phase under way."""

    phase: Phase
    lanes: list[_Lane]
    source: random.Random = attrs.field(init=False)
    latencies: list[float] = attrs.field(factory=list, init=False)
    requests: int = attrs.field(default=0, init=False)
    failures: int = attrs.field(default=0, init=False)
    misses: int = attrs.field(default=0, init=False)
    reads: int = attrs.field(default=0, init=False)
    sent_bytes: int = attrs.field(default=0, init=False)
    longest_s: float = attrs.field(default=0.0, init=False)
    longest_busy_s: float = attrs.field(default=0.0, init=False)
    pauses: int = attrs.field(default=0, init=False)
    _answered: list[tuple[float, float]] = attrs.field(factory=list, init=False)
    """Of an open loop: how long some answers took, and the node's processor time when they were due."""
    _next_key: int = attrs.field(default=0, init=False)
    _payload: bytes = attrs.field(init=False)
    _heard: tuple[float, float] = attrs.field(default=(0.0, 0.0), init=False)

    def __attrs_post_init__(self) -> None:
        self.source = random.Random(self.phase.seed)
        self._payload = self.source.randbytes(SIZES[-1][2] + 1)

    def run(self) -> Found:
        """Carry the phase out; raises TimeoutError, ConnectionError, OSError."""
        phase = self.phase
        with selectors.DefaultSelector() as selector:
            for lane in self.lanes:
                selector.register(lane.socket, selectors.EVENT_READ, lane)
            began_s, began_cpu_s = time.perf_counter(), self._cpu()
            if phase.rate:
                self._run_open(selector, began_s)
            else:
                self._run_closed(selector, began_s)
            seconds, cpu_s = time.perf_counter() - began_s, self._cpu() - began_cpu_s
            self._judge_answered(self._cpu())
        self.latencies.sort()
        ordered = self.latencies or [0.0]
        return Found(
            self.requests,
            self.failures,
            self.misses,
            self.sent_bytes,
            seconds,
            percentile(ordered, 0.5) * 1000,
            percentile(ordered, 0.99) * 1000,
            self.longest_s * 1000,
            self.longest_busy_s * 1000,
            self.pauses,
            cpu_s,
            self.reads,
        )

    def _run_closed(self, selector: selectors.BaseSelector, began_s: float) -> None:
        depth, until_s = self.phase.depth, began_s + self.phase.seconds
        self._heard = began_s, self._cpu()
        active = sum(self._send(lane, depth) for lane in self.lanes)
        while active:
            ready = selector.select(_TIMEOUT_S)
            if not ready:
                raise TimeoutError(f"no answer for {_TIMEOUT_S:g} s")
            for chosen, _ in ready:
                lane: _Lane = chosen.data
                if not self._receive(lane):
                    continue
                now_s, cpu_s = time.perf_counter(), self._cpu()
                self._note_pause(now_s - self._heard[0], cpu_s - self._heard[1] + TICK_S)
                self._heard = now_s, cpu_s
                if not lane.waiting and ((now_s >= until_s and not self.phase.fill) or not self._send(lane, depth)):
                    active -= 1

    def _run_open(self, selector: selectors.BaseSelector, began_s: float) -> None:
        interval_s, until_s, position = 1 / self.phase.rate, began_s + self.phase.seconds, 0
        heard_s = began_s
        while (due_s := began_s + position * interval_s) < until_s or any(lane.waiting for lane in self.lanes):
            now_s = time.perf_counter()
            if due_s <= now_s and due_s < until_s:
                self._send(self.lanes[position % len(self.lanes)], 1, due_s)
                position += 1
                continue
            for chosen, _ in selector.select(max(0.0, due_s - now_s) if due_s < until_s else 0.1):
                heard_s = now_s
                self._receive(chosen.data)
            if now_s - heard_s > _TIMEOUT_S:
                raise TimeoutError(f"no answer for {_TIMEOUT_S:g} s")

    def _send(self, lane: _Lane, count: int, due_s: float = 0.0) -> bool:
        """Send up to `count` requests. Return False if none are left."""
        messages = [message for message in (self._draw(rid) for rid in range(1, count + 1)) if message is not None]
        if not messages:
            return False
        cpu_s = self._cpu()
        self._judge_answered(cpu_s)
        stamp = (due_s or time.perf_counter(), cpu_s)
        lane.waiting.extend([stamp] * len(messages))
        frame = frame_of_packed([pack_message(message) for message in messages], len(messages))
        self.sent_bytes += len(frame)
        lane.socket.sendall(frame)
        return True

    def _draw(self, rid: int) -> list[Any] | None:
        phase = self.phase
        if phase.fill:
            number = self._next_key
            self._next_key += 1
            if number >= phase.key_count:
                return None
            return self._set(rid, phase.first_key + number)
        draw = self.source.random
        number = phase.first_key + int(draw() * phase.key_count)
        drawn = draw()
        if drawn < phase.set_share:
            return self._set(rid, number)
        kind = DELETE if drawn < phase.set_share + phase.delete_share else GET
        return [kind, rid, b"soak:%010d" % number, _LEVEL_ONE]

    def _set(self, rid: int, number: int) -> list[Any]:
        phase = self.phase
        size = phase.value_bytes or draw_size(self.source)
        message = [SET, rid, b"soak:%010d" % number, PAYLOAD_RAW, self._payload[:size], _LEVEL_ONE, 0]
        if phase.ends_at:
            share = (number - phase.first_key) / max(1, phase.key_count)
            message.append(int((phase.ends_at + phase.ends_within_s * share - time.time()) * 1000))
        return message

    def _receive(self, lane: _Lane) -> bool:
        """Take answers; False when there was no whole one."""
        data = lane.socket.recv(_RECEIVE_BYTES)
        if not data:
            raise ConnectionError("the node closed a connection during the run")
        answers = [message for message in lane.reader.feed(data) if message[0] in _REPLIES]
        now_s = time.perf_counter()
        for message in answers:
            due_s, cpu_s = lane.waiting.popleft()
            self.latencies.append(now_s - due_s)
            self.requests += 1
            self.misses += message[0] == MISS
            self.reads += message[0] in _READ_REPLIES
            self.failures += message[0] == ERROR
            if self.phase.rate:
                self._answered.append((now_s - due_s, cpu_s))
        return bool(answers)

    def _judge_answered(self, now_cpu_s: float) -> None:
        """Note the waits of an open loop, once the node has had a moment to rest."""
        for wall_s, cpu_s in self._answered:
            self._note_pause(wall_s, now_cpu_s - cpu_s)
        self._answered.clear()

    def _note_pause(self, wall_s: float, most_cpu_s: float) -> None:
        busy_s = min(wall_s, most_cpu_s)
        self.longest_s = max(self.longest_s, wall_s)
        self.longest_busy_s = max(self.longest_busy_s, busy_s)
        self.pauses += busy_s > PAUSE_S

    def _cpu(self) -> float:
        return cpu_seconds(self.phase.pid) or 0.0


def run_phase(phase: Phase) -> Found:
    """Run a phase in a fresh process. Raises StartFailed."""
    return run_isolated(_run_phase, phase)


def _run_phase(phase: Phase) -> Found:
    gc.disable()
    with contextlib.ExitStack() as stack:
        sockets = [greeted((phase.host, phase.port), "", _TIMEOUT_S, stack)[0] for _ in range(phase.connections)]
        return Load(phase, [_Lane(each) for each in sockets]).run()


def phases_table(title: str, loads: Mapping[str, Found]) -> Table:
    """Tabulate the results of several phases."""
    columns = (
        "phase",
        "requests/s",
        "server us/request",
        "failed",
        "p50 ms",
        "p99 ms",
        "longest pause ms",
        "CPU bound ms",
    )
    rows = tuple(
        (
            name,
            f"{each.rate:,.0f}",
            f"{1e6 * each.cpu_s / each.requests if each.requests else 0:.1f}",
            each.failures,
            *(f"{figure:.2f}" for figure in (each.p50_ms, each.p99_ms, each.longest_ms, each.longest_busy_ms)),
        )
        for name, each in loads.items()
    )
    return Table(title, columns, rows)
