"""Simulated clients, which run workload operations and record their outcomes.

Routing, timeouts, retries and decoding all come from ``dynacache.client``. This module adds only streams and
timers. Every call ends by its deadline, and those still running at the end of a run are recorded with an unknown
outcome.
"""

import math
from collections.abc import Callable
from random import Random
from typing import Any

import attrs

from dynacache.client.options import Options as ClientOptions
from dynacache.client.protocol import ClientProtocol
from dynacache.client.requests import Requests
from dynacache.client.retries import RetryPolicy, attempt_deadline_s, settle, settle_all
from dynacache.client.routing.health.endpoints import FAILURES_BEFORE_AVOIDING, Endpoint
from dynacache.client.routing.ordering import route
from dynacache.client.routing.router import MEMBER_ALIVE, Router
from dynacache.client.routing.zones import ZoneRouter
from dynacache.client.scanning import page_call
from dynacache.common.wire.handshake import NONCE_BYTES, Initiator
from dynacache.common.wire.messages import ERROR, FLAG_UNCOUNTED, GET, MISS, PING
from dynacache.common.wire.requests import build, field_of
from dynacache.errors import (
    ConnectionLost,
    DynacacheError,
    NotReady,
    Overloaded,
    ProtocolError,
    TimedOut,
    UnavailableError,
)
from dynacache.types import MEMBER_ISOLATED, Role

from ..recording.history import OperationKind, OperationRecord, Outcome
from ..scenario.draws import Draws
from ..workload.batches import records_of
from ..workload.operations import Operation
from ..workload.pipelines import steps_of
from .calls import first_call, following, in_bulk, out_of_bulk
from .clocks import WallClock
from .counts import reads_collection
from .heap import Heap
from .network import Address, End, Network
from .recorder import Recorder
from .running import OF_A_VERSION, Batch, Running
from .scans import SimScan
from .sessions import SimSessions

_SILENCE_LIMIT_S = 10.0
_UNAWARE_CLIENTS = 2
"""The first clients keep using an isolated node, so that both sides of a partition get calls."""


@attrs.define(eq=False, repr=False)
class Link:
    """One stream to one node; the ``state`` of its ``End``."""

    endpoint: Endpoint
    dialled: Address
    protocol: ClientProtocol[Any]
    end: End | None = None
    closed: bool = False
    is_pinged: bool = False
    """A ping is in flight, whose token is the link."""


@attrs.define(eq=False, repr=False)
class SimClient:
    """One client process."""

    name: str
    index: int
    seeds: tuple[Address, ...]
    secret: str | None
    timeout_s: float
    heap: Heap
    network: Network
    draws: Draws
    recorder: Recorder
    finished: Callable[[OperationRecord], None]
    clock: WallClock = attrs.field(factory=WallClock)
    sessions: SimSessions = attrs.field(default=attrs.Factory(lambda self: SimSessions(self.recorder), takes_self=True))
    """Shared by the clients of a run."""
    zone: str = attrs.field(default="", kw_only=True)
    router: Router = attrs.field(init=False)
    requests: Requests = attrs.field(init=False)
    policy: RetryPolicy = attrs.field(factory=RetryPolicy)
    versions: dict[bytes, bytes] = attrs.field(factory=dict)
    """The last version seen of each key."""
    running: dict[int, Running] = attrs.field(factory=dict)
    _links: dict[Endpoint, Link] = attrs.field(factory=dict)
    _random: Random = attrs.field(init=False)
    _nonces: int = 0

    def __attrs_post_init__(self) -> None:
        """Prepare the core."""
        router = ZoneRouter(zone=self.zone, needs_first_owner=lambda: False) if self.zone else Router()
        self.router = router.with_seeds(self.seeds)
        self.router.on_suspect = self._suspect
        identity = self.draws.stream("client id", self.name).bits().to_bytes(8, "big")
        options = ClientOptions(timeout_s=self.timeout_s)
        self.requests = Requests(options, identity, compressions=self.router.compressions, strong=self.router.strong)
        self._random = self.draws.random("client", self.name)

    # Operations

    def start(self, operation: Operation) -> None:
        """Begin one operation now."""
        if operation.kind is OperationKind.SCAN:
            self._start_scan(operation)
        elif operation.kind is OperationKind.PIPELINE:
            self._attempt_batch([self._begin_operation(step) for step in steps_of(operation)])
        else:
            self._attempt(self._begin_operation(operation))

    def _begin_operation(self, operation: Operation) -> Running:
        version = self.versions.get(operation.key)
        kind = operation.kind
        if version is None and kind in OF_A_VERSION:
            kind = OperationKind.GET
        session = self.sessions.take(operation)
        if session is not None:
            operation = attrs.evolve(operation, arguments=operation.arguments | {"level": 0, "full": True})
        call = first_call(self.requests, operation, kind, version)
        call.spread = operation.arguments.get("owner", call.spread)
        if session is not None:
            session.begin(call)
        now_s = self.heap.now_s
        call.deadline_s = now_s + self.timeout_s
        running = Running(operation, kind, call, self.recorder.next_sequence(), now_s, version, session)
        self.running[operation.number] = running
        return running

    def unfinished(self) -> list[OperationRecord]:
        """Return records with an unknown outcome for the operations still running."""
        lost = [(each.operation, each.record(None, None, Outcome.UNKNOWN, None, {})) for each in self.running.values()]
        return [each for operation, record in lost for each in records_of(operation, record)]

    def _start_scan(self, operation: Operation) -> None:
        scan = SimScan.of(operation, self.router, lambda: self.heap.now_s)
        call, sequence = page_call(scan.walk.wanted, None, None), self.recorder.next_sequence()
        running = Running(operation, operation.kind, call, sequence, self.heap.now_s, None, scan=scan)
        self.running[operation.number] = running
        self._scan_on(running, scan)

    def _scan_on(self, running: Running, scan: SimScan) -> None:
        calls = scan.step(self.clock.now_ms(self.heap.now_s))
        for call in calls:
            call.deadline_s = self.heap.now_s + self.timeout_s
            self._attempt(attrs.evolve(running, call=call))
        if not calls:
            self._conclude(running)

    def send(self, members: list[Running]) -> None:
        """Send calls together."""
        self._attempt_batch(members)

    def _attempt(self, running: Running) -> None:
        self._submit(running, self.router.choose_for(running.call, self.heap.now_s))

    def _attempt_batch(self, members: list[Running]) -> None:
        batch = Batch({each.call: each for each in members}, len(members))
        for each in members:
            each.batch = batch
        for endpoint, calls in route(list(batch.members), self.router, self.heap.now_s).items():
            for call in calls:
                running = batch.members[call]
                is_held = call is not calls[-1] and "in_one_send" in running.operation.arguments
                self._submit(running, endpoint, is_held=is_held)

    def _settle_batch(self, batch: Batch) -> None:
        addresses = len(self.router.endpoints)
        again, delay_s = settle_all(list(batch.members), self.policy, self.heap.now_s, self._random, addresses)
        for call, running in batch.members.items():
            if call not in again:
                self._finish(running)
        if again:
            self.recorder.coverage["pipeline tried again"] += 1
            self.heap.after(delay_s, self._attempt_batch, [batch.members[call] for call in again])

    def _submit(self, running: Running, endpoint: Endpoint, *, is_held: bool = False) -> None:
        """Send a call, or leave it for the next one to take along if it ``is_held``."""
        call, now_s = running.call, self.heap.now_s
        call.endpoint = endpoint
        link = self._links.get(endpoint) or self._open(endpoint)
        deadline_s = attempt_deadline_s(call, self.policy, now_s)
        running.many = in_bulk(call) if running.operation.arguments.get("many") else None
        sent = running.many or call
        try:
            link.protocol.submit(sent.message, sent.timeout_position, now_s, deadline_s, running, call.repeatable)
        except Overloaded as error:
            self._ended(running, error)
            return
        if not is_held:
            self._flush(link)
        self.heap.at(deadline_s, self._expire, link)

    def _ended(self, running: Running, error: DynacacheError | None) -> None:
        """Handle the end of an attempt: a reply, or a local error."""
        call = running.call
        is_unheard = error is not None and call.message[0] == GET
        self.recorder.reads_unheard += is_unheard or reads_collection(call.message)
        call.error = error
        if (batch := running.batch) is not None:
            batch.outstanding -= 1
            if not batch.outstanding:
                self._settle_batch(batch)
            return
        if error is None and call.reply is not None and call.reply[0] != ERROR:
            self._finish(running)
            return
        now_s = self.heap.now_s
        delay_s = settle(call, self.policy, now_s, self._random)
        if delay_s is None:
            self._finish(running)
            return
        if not call.repeatable:
            self.recorder.coverage["definite refusal tried again"] += 1
        elif call.changes:
            self.recorder.coverage["write tried again under its operation id"] += 1
        self.heap.after(delay_s, self._attempt, running)

    def _goes_on(self, running: Running) -> bool:
        """Begin the next call of an operation that has several; False after the last."""
        reply, step = running.call.reply, None
        if running.call.error is None and reply is not None and reply[0] != ERROR:
            step = following(self.requests, running.operation, running.call)
        if step is None:
            return False
        running.call, after_s = step
        running.call.deadline_s = self.heap.now_s + after_s + self.timeout_s
        if running.kind is OperationKind.FILL:
            running.token_sequence = self.recorder.next_sequence()
            self.recorder.coverage["a fill was given a token"] += 1
        if after_s:
            self.heap.after(after_s, self._attempt, running)
        else:
            self._attempt(running)
        return True

    def _finish(self, running: Running) -> None:
        """Handle the end of a call."""
        if running.scan is not None:
            if running.scan.ended():
                self._scan_on(running, running.scan)
        elif not self._goes_on(running):
            self._conclude(running)

    def _conclude(self, running: Running) -> None:
        del self.running[running.operation.number]
        if running.session is not None:
            self.sessions.leave(running.session, self.index)
        sequence = self.recorder.next_sequence()
        metadata: dict[str, Any] = {"attempts": running.call.attempts + 1}
        if running.call.endpoint is not None:
            metadata["node"] = running.call.endpoint.address[0]
        try:
            result = (running.scan or running.call).result(self.clock.now_ms(self.heap.now_s))
            outcome = Outcome.OK
        except DynacacheError as error:
            metadata["error"] = [type(error).__name__, str(error)]
            result, outcome = None, Outcome.FAILED if error.definite else Outcome.UNKNOWN
            if type(error).__name__ in ("TimedOut", "ConnectionLost") and not running.call.changes:
                outcome = Outcome.FAILED
        record = running.record(sequence, self.heap.now_s, outcome, result, metadata)
        if "version" in metadata:
            self.versions[record.key] = metadata["version"]
        self.recorder.hashed("finished", record.number, record.outcome, record.result)
        if record.kind is OperationKind.BATCH:
            self.recorder.coverage[
                f"batch {'refused' if 'ConditionFailed' in metadata.get('error', ()) else outcome}"
            ] += 1
        for each in records_of(running.operation, record):
            self.finished(each)

    # Streams

    def accept(self, end: End) -> bool:
        """Clients accept no connections."""
        return False

    def datagram(self, payload: bytes, address: Address) -> None:
        """Clients receive no datagrams."""

    def blocked(self, end: End, blocked: bool) -> None:
        """Clients ignore backpressure."""

    def arrived(self, end: End, data: bytes | None) -> None:
        """Handle data from a node."""
        link: Link = end.state
        self.recorder.delivered(1000 + self.index, 1 if data else 0, 0, data or b"")
        if data is None:
            self._lose(link, ConnectionLost(f"{link.endpoint} closed the connection"))
            return
        protocol = link.protocol
        was_ready = protocol.ready
        try:
            answered = protocol.receive(data, self.heap.now_s)
        except DynacacheError as error:
            self._lose(link, error)
            return
        if not was_ready and protocol.ready:
            link.endpoint.connected()
            self._learn(link, greeted=True)
        if answered and not link.endpoint.is_preferred:
            link.endpoint.answered()
        for running, reply in answered:
            if running is link:
                link.is_pinged = False
                continue
            if reply[0] == MISS and not _is_uncounted(running.call.message):
                self.recorder.misses_heard[reply[2]] += 1
            running.call.reply = reply if running.many is None else out_of_bulk(reply)
            self._ended(running, None)
        if protocol.topology is not None:
            self._learn(link)
        self._flush(link)
        if protocol.refusal is not None:
            self._lose(link, protocol.refusal)

    def _open(self, endpoint: Endpoint) -> Link:
        self._nonces += 1
        bits = self.draws.stream("nonce", self.name, self._nonces).bits
        nonce = b"".join(bits().to_bytes(8, "big") for _ in range(NONCE_BYTES // 8))
        initiator = Initiator(Role.CLIENT, self.router.expected_cluster(endpoint), "", self.secret, nonce)
        link = self._links[endpoint] = Link(endpoint, endpoint.address, ClientProtocol(initiator))
        self.network.dial(self, endpoint.address, "CLIENT", lambda end: self._established(link, end))
        self.heap.after(self.policy.attempt_timeout_s, self._check_open, link)
        return link

    def _established(self, link: Link, end: End | None) -> None:
        if link.closed:
            if end is not None:
                self.network.close(end)
            return
        if end is None:
            self._lose(link, UnavailableError(f"no connection to {link.endpoint}"))
            return
        link.end, end.state = end, link
        self._flush(link)

    def _suspect(self, endpoint: Endpoint, now_s: float) -> None:
        """Test the connection to a node that is reported dead."""
        link = self._links.get(endpoint)
        if endpoint.is_untested and link is not None:
            self._ping(link)

    def _ping(self, link: Link) -> None:
        if not link.is_pinged:
            link.is_pinged = True
            link.protocol.submit(build(PING), 0, self.heap.now_s, math.inf, link, True)
            self._flush(link)

    def _check_open(self, link: Link) -> None:
        if not link.closed and not link.protocol.ready:
            self._lose(link, UnavailableError(f"no connection to {link.endpoint} in time"))

    def _flush(self, link: Link) -> None:
        if link.end is None or link.closed:
            return
        while link.protocol.has_data:
            self.network.send(link.end, link.protocol.data_to_send(self.heap.now_s))

    def _expire(self, link: Link) -> None:
        now_s = self.heap.now_s
        expired = link.protocol.expire(now_s)
        for running in expired:
            self._ended(running, TimedOut(f"no answer from {link.endpoint} within the time given"))
        if expired and link.protocol.ready and not link.closed and now_s - link.protocol.heard_s > _SILENCE_LIMIT_S:
            self._lose(link, ConnectionLost(f"{link.endpoint} is silent"))

    def _learn(self, link: Link, greeted: bool = False) -> None:
        protocol, peer = link.protocol, link.protocol.initiator
        topology, protocol.topology = protocol.topology, None
        try:
            if greeted:
                self.router.greeted(link.endpoint, link.dialled, peer.peer_cluster_id, peer.peer_node_id)
            if topology is not None:
                table, states = topology
                is_unaware = self.index < _UNAWARE_CLIENTS
                if is_unaware and isinstance(states, dict) and states.get(peer.peer_node_id) == MEMBER_ISOLATED:
                    states[peer.peer_node_id] = MEMBER_ALIVE
                self.router.update(
                    table,
                    states,
                    self.heap.now_s,
                    protocol.compressions,
                    protocol.factors,
                    link.endpoint,
                    protocol.colocated,
                    protocol.slotted,
                )
                self.router.learn_strong(protocol.strong)
                self.router.steering.learn(protocol.own_levels)
                self.router.learn_reads(peer.peer_node_id, protocol.local_reads, None)
        except DynacacheError as error:
            self._lose(link, error)

    def _lose(self, link: Link, failure: DynacacheError) -> None:
        if link.closed:
            return
        link.closed = True
        if self._links.get(link.endpoint) is link:
            del self._links[link.endpoint]
        if link.protocol.ready:
            link.endpoint.disconnected()
        else:
            link.endpoint.failed(self.heap.now_s, FAILURES_BEFORE_AVOIDING)
        if link.end is not None:
            self.network.close(link.end)
        unknown, unsent = ([each for each in tokens if each is not link] for tokens in link.protocol.end())
        # A node closes with NotReady only after it has answered every request that it has run.
        kind = NotReady if isinstance(link.protocol.refusal, NotReady) else ConnectionLost
        for running in unknown:
            self._ended(running, kind(str(failure)))
        definite = type(failure) if isinstance(failure, ProtocolError) else UnavailableError
        for running in unsent:
            self._ended(running, definite(str(failure)))


def _is_uncounted(request: list[Any]) -> bool:
    """Return whether a get asks not to be counted, as the polls of a caller that waits for a load do."""
    return request[0] == GET and bool((field_of(request, "flags") or 0) & FLAG_UNCOUNTED)
