"""The load generator. It runs in its own process, so that its CPU time can be told apart from the servers'.

In a closed loop, each connection sends a batch, waits for all replies, and sends the next. The generator competes with
the servers for CPU, so it does not parse replies that have the expected length and no sign of an error.

In an open loop, requests are sent on a fixed schedule, and latency counts from the time a request was due. This avoids
coordinated omission, where a client stops sending during a stall and so does not record it.
"""

import contextlib
import itertools
import socket
import time
from collections import Counter, deque
from collections.abc import Iterator, Sequence

import attrs

from dynacache.cli.bench.load.connect import connect
from dynacache.cli.bench.load.dialects import DEPTH_LIMIT, DIALECTS, FramesReader
from dynacache.cli.bench.load.http import HttpReader
from dynacache.cli.bench.load.job import Batch, Job, Outcome, percentile
from dynacache.cli.bench.load.polling import Poller
from dynacache.cli.bench.load.requests import Request, requests_for
from dynacache.cli.bench.load.resp import RespReader
from dynacache.cli.bench.running import run_isolated
from dynacache.cli.harness.processes import StartFailed
from dynacache.cli.harness.resources import cpu_seconds

_SETUP_S = 60.0
_RECEIVE_BYTES = 131_072
_IDLE = Batch(b"", 0, -1)
_REQUEST_ID_AT = 7
"""Offset of the request id in a frame of one message: after the length, two array headers and the kind."""


def run_generator(job: Job) -> Outcome:
    """Run a job in a fresh process. Raises StartFailed."""
    timeout_s = None if job.requests else _SETUP_S + job.warmup_s + job.seconds + 3 * job.timeout_s
    return run_isolated(run_job, job, timeout_s=timeout_s, gc=False)


def fill(job: Job) -> None:
    """Write every key of a job once. Raises StartFailed."""
    once = attrs.evolve(job, sequence=True, depth=max(16, job.depth), warmup_s=0.0, rate=0.0, requests=0)
    if failures := run_isolated(run_job, once, gc=False).failures:
        raise StartFailed(f"{failures} writes failed while filling {job.dialect}")


def run_job(job: Job) -> Outcome:
    """Run a job in this process."""
    return Run(job).send([_feed(job, requests) for requests in requests_for(job)])


def _feed(job: Job, requests: list[Request]) -> Iterator[Batch]:
    """Encode batches in advance and repeat them. A fill may be larger than memory, so it is encoded as it is sent."""
    dialect = DIALECTS[job.dialect](job)
    depth = 1 if job.rate else job.depth
    batches = (dialect.batch(requests[start : start + depth]) for start in range(0, len(requests), depth))
    return batches if job.sequence else itertools.cycle(list(batches))


class _Lane:
    """One connection."""

    def __init__(
        self,
        opened: socket.socket,
        feed: Iterator[Batch],
        reader: FramesReader | RespReader | HttpReader,
        poller: Poller,
    ):
        self.descriptor = opened.fileno()
        self.receive = opened.recv
        self.send = opened.send
        self.feed = feed
        self.reader = reader
        self.poller = poller
        self.unsent = b""
        # Closed loop: the batch in flight, and its missing replies once the reader has been given any of them.
        self.batch = _IDLE
        self.sent_s = 0.0
        self.unanswered = 0
        # Open loop: due times by request id, oldest first, and of the requests that wait for a free id.
        self.in_flight: dict[int, float] = {}
        self.waiting: deque[float] = deque()
        self.free_ids = list(range(1, DEPTH_LIMIT + 1))
        opened.setblocking(False)
        poller.register(self.descriptor)

    def write(self, data: bytes = b"") -> None:
        """Send as much as the socket takes, and keep the rest."""
        was_blocked = self.unsent
        data = was_blocked + data
        try:
            self.unsent = data[self.send(data) :]
        except BlockingIOError:
            self.unsent = data
        if was_blocked or self.unsent:
            self.poller.want_writable(self.descriptor, bool(self.unsent))

    def submit(self, due_s: float) -> None:
        """Send one request of an open loop."""
        if not self.free_ids:
            self.waiting.append(due_s)
            return
        rid = self.free_ids.pop()
        batch = next(self.feed)
        self.in_flight[rid] = due_s
        if batch.kinds:
            self.reader.expect(batch)
            self.write(batch.data)
        else:
            self.write(b"%b%c%b" % (batch.data[:_REQUEST_ID_AT], rid, batch.data[_REQUEST_ID_AT + 1 :]))


class Run:
    """One run of a job. Counts, latencies and CPU time all cover the same interval, which starts after the warm-up."""

    def __init__(self, job: Job, arrivals: Iterator[tuple[int, float]] | None = None) -> None:
        self.job = job
        self._arrivals = arrivals or zip(itertools.cycle(range(job.connections)), itertools.repeat(1.0))
        """Open loop: each request's connection, and the time until the next as a multiple of the mean."""
        self.requests = 0
        self.parsed: Counter[str] = Counter()
        """Outcomes of the replies that were parsed, which include all that are not ``ok``."""
        self.latencies_s: list[float] = []
        self.due_times_s: list[float] = []
        """Open loop: when the request of each latency was due."""
        self._lateness_s: list[float] = []
        self._lanes: dict[int, _Lane] = {}
        self._poller = Poller()
        self._warm_s = self._began_s = 0.0
        self._cpu_s = (0.0, 0.0)

    def send(self, feeds: Sequence[Iterator[Batch]]) -> Outcome:
        """Send each target the batches of its feed. Raises TimeoutError or ConnectionError if the servers fail."""
        job = self.job
        with contextlib.ExitStack() as stack, contextlib.closing(self._poller):
            for position in range(job.connections):
                target = position % len(feeds)
                lane = _Lane(connect(job, target, stack), feeds[target], DIALECTS[job.dialect].reader(), self._poller)
                self._lanes[lane.descriptor] = lane
            self._warm_s = time.perf_counter() + job.warmup_s
            self._goes_on(time.perf_counter())
            unanswered = self._open_loop() if job.rate else self._closed_loop()
            seconds = time.perf_counter() - self._began_s if self._began_s else 0.0
            server_s, own_s = (end - start for start, end in zip(self._cpu_s, self._read_cpu(), strict=True))
        failures = self.parsed["failed"] + self.parsed["unchanged"]
        ordered = sorted(self.latencies_s)
        p50, p99, p999 = (1000 * percentile(ordered, share) for share in (0.5, 0.99, 0.999))
        late_ms = 1000 * percentile(self._lateness_s, 0.99)
        return Outcome(
            self.requests, failures, self.parsed["miss"], seconds, p50, p99, p999, server_s, own_s, late_ms, unanswered
        )

    def _read_cpu(self) -> tuple[float, float]:
        return sum(cpu_seconds(pid) or 0.0 for pid in self.job.watch), time.process_time()

    def _goes_on(self, now_s: float) -> bool:
        """Return whether the run continues, and reset all counts when the warm-up is over."""
        if not self._began_s:
            if now_s >= self._warm_s:
                self._began_s, self._cpu_s, self.requests = now_s, self._read_cpu(), 0
                for counted in (self.parsed, self.latencies_s, self._lateness_s):
                    counted.clear()
            return True
        if self.job.requests:
            return self.requests < self.job.requests
        return self.job.sequence or now_s - self._began_s < self.job.seconds

    def _check_silence(self, heard_s: float) -> None:
        if time.perf_counter() - heard_s > self.job.timeout_s:
            raise TimeoutError(f"no reply for {self.job.timeout_s:g} s")

    def _closed_loop(self) -> int:
        clock = time.perf_counter
        lanes = self._lanes
        latencies_s = self.latencies_s
        is_suspect = DIALECTS[self.job.dialect](self.job).is_suspect
        active = sum(_send_next(lane, clock()) for lane in lanes.values())
        heard_s = clock()
        while active and self._goes_on(clock()):
            if not (ready := self._poller.poll(0.5)):
                self._check_silence(heard_s)
            for descriptor, _ in ready:
                lane = lanes[descriptor]
                if lane.unsent:
                    lane.write()
                try:
                    data = lane.receive(_RECEIVE_BYTES)
                except BlockingIOError:
                    continue
                batch = lane.batch
                if len(data) == batch.reply_bytes and not lane.unanswered and not is_suspect(data):
                    self.requests += batch.count
                elif not self._completes_batch(lane, data):
                    continue
                heard_s = clock()
                latencies_s.append(heard_s - lane.sent_s)
                if not _send_next(lane, heard_s):
                    active -= 1
        return 0

    def _completes_batch(self, lane: _Lane, data: bytes) -> bool:
        if not data:
            raise ConnectionError("a server closed a connection during the run")
        if not lane.unanswered:
            lane.unanswered = lane.batch.count
            lane.reader.expect(lane.batch)
        replies = lane.reader.feed(data)
        for _, outcome in replies:
            self.parsed[outcome] += 1
        self.requests += len(replies)
        lane.unanswered -= len(replies)
        return not lane.unanswered and lane.batch is not _IDLE

    def _open_loop(self) -> int:
        """Return the number of requests that were never answered."""
        clock = time.perf_counter
        lanes = list(self._lanes.values())
        interval_s = 1 / self.job.rate
        due_s = heard_s = clock()
        while self._goes_on(now_s := clock()):
            while due_s <= now_s:
                self._lateness_s.append(now_s - due_s)
                position, gap = next(self._arrivals)
                lanes[position].submit(due_s)
                due_s += gap * interval_s
            if self._receive(max(0.0, due_s - clock())):
                heard_s = clock()
            else:
                self._check_silence(heard_s)
        until_s = clock() + self.job.timeout_s
        while left := sum(len(lane.in_flight) + len(lane.waiting) for lane in self._lanes.values()):
            if clock() > until_s:
                break
            self._receive(0.1)
        return left

    def _receive(self, timeout_s: float) -> bool:
        ready = self._poller.poll_precisely(timeout_s)
        for descriptor, _ in ready:
            lane = self._lanes[descriptor]
            if lane.unsent:
                lane.write()
            try:
                data = lane.receive(_RECEIVE_BYTES)
            except BlockingIOError:
                continue
            if not data:
                raise ConnectionError("a server closed a connection during the run")
            now_s = time.perf_counter()
            for rid, outcome in lane.reader.feed(data):
                rid = rid or next(iter(lane.in_flight))  # Redis and HTTP reply in order, without ids
                due_s = lane.in_flight.pop(rid)
                lane.free_ids.append(rid)
                if lane.waiting:
                    lane.submit(lane.waiting.popleft())
                if 0 < self._began_s <= due_s:
                    self.requests += 1
                    self.parsed[outcome] += 1
                    self.latencies_s.append(now_s - due_s)
                    self.due_times_s.append(due_s)
        return bool(ready)


def _send_next(lane: _Lane, now_s: float) -> bool:
    lane.batch = batch = next(lane.feed, _IDLE)
    if batch is _IDLE:
        return False
    lane.sent_s = now_s
    sent = lane.send(batch.data)
    if sent < len(batch.data):
        lane.write(batch.data[sent:])
    return True
