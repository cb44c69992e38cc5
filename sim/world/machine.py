"""One simulated machine, whose process can be started, slowed, paused, killed and restarted.

A process runs bootstrap and then a ``Node``, one turn at a time. What arrives during a pause or a slow turn waits and
is delivered together. All of its state hangs on one ``Process``, which a crash drops, so nothing of an earlier process
acts in a later one. Only the disk survives, if the run has disks. An exception from ``Node.handle`` is a violation and
ends the run.
"""

import math
from collections.abc import Callable
from functools import partial
from typing import Any

import attrs

from dynacache.config import Config
from dynacache.core.cluster.bootstrap.core import Bootstrap
from dynacache.core.cluster.bootstrap.outcome import Failed
from dynacache.core.events import (
    HTTP_ROUTING,
    Close,
    Connect,
    DatagramReceived,
    Disconnect,
    Effects,
    Halt,
    LoopLag,
    Message,
    Note,
    Stopped,
    StopRequested,
    StopSignaled,
)
from dynacache.core.node import Node
from dynacache.core.node.health.stop_wait import POLL_S
from dynacache.types import Instant

from ..scenario.draws import Draws
from .before_bootstrap import answer_before_bootstrap
from .between_turns import BetweenTurns
from .clocks import WallClock
from .connections import Connection, Connections
from .disks import Disk
from .heap import Heap
from .loop_call import NoDirectWrites
from .network import Address, End, Network
from .observer import Observer
from .paths import count_writes
from .peering import Peering
from .persistence import Logged, report_restored
from .ports import CLUSTER_PORT, HTTP_PORT, REDIS_PORT, Port
from .process import Hellos, Process, Settings, bootstrap_of
from .recorder import Recorder
from .redis_listener import OpenHost, RedisListener
from .traffic import repair_spent, send_effects

_LAG_NOTICE_S = 0.05
_EXIT_S = 0.05
"""The time from a graceful stop to the exit, in which pending output is sent."""
_SUPERVISOR_S = 2.0
"""The delay before a process that exited by itself is restarted."""


@attrs.define(eq=False, repr=False)
class Machine:
    """Runs one node process at a time. The workers of a real machine are several of these with one clock."""

    settings: Settings
    config: Config
    heap: Heap
    network: Network
    draws: Draws
    recorder: Recorder
    table_changed: Callable[["Machine", Node], None]
    failed: Callable[["Machine", BaseException], None]
    """Called when the core or a Redis session raises an exception."""
    clock: WallClock = attrs.field(factory=WallClock)
    process: Process | None = None
    paused: bool = False
    turn_s: float = 0.0
    """How long one turn keeps the process busy."""
    lives: int = 0
    name: str = attrs.field(init=False)
    disk: Disk | None = attrs.field(init=False, default=None)
    disk_extra_s: float = 0.0
    """How much longer each batch of the log takes."""
    _logged: Logged | None = None
    _former: Observer | None = None
    """Of the last process that had a disk, until the next has loaded it."""
    _between: BetweenTurns | None = None
    _idle: BetweenTurns | None = None
    """The same, but only while data arrives at a node for which nothing else waits."""
    _is_tampered: bool = False
    _busy_until_s: float = 0.0
    _turn_due: bool = False
    _waiting: list[tuple[End, bytes | None]] = attrs.field(factory=list)
    _datagrams: list[DatagramReceived] = attrs.field(factory=list)
    _orphans: list[End] = attrs.field(factory=list)

    def __attrs_post_init__(self) -> None:
        """Attach to the network."""
        self.name = self.settings.name
        self.network.hosts[self.settings.address] = self
        host = self.settings.address[0]
        self.network.hosts[host, HTTP_PORT] = Port(self.name, self, self._accept_http)
        self.network.hosts[host, REDIS_PORT] = Port(self.name, self, self._accept_redis)
        self.network.hosts[host, CLUSTER_PORT] = Port(self.name, self, lambda end: self._accept_redis(end, True))
        if self.config.persistence.data_dir:
            self.disk = Disk(self.draws.stream("disk", self.name))

    @property
    def node(self) -> Node | None:
        """The core that runs here now."""
        return self.process.node if self.process is not None else None

    # Process lifecycle

    def start(self, bootstrap: Bootstrap | None = None) -> None:
        """Start a process, unless one runs. ``bootstrap`` is given for one that changes to another cluster."""
        if self.process is not None:
            return
        self.lives += 1
        settings, now_s = self.settings, self.heap.now_s
        self._power_on()
        draws = self.draws.stream("incarnation", self.name, self.lives)
        wall_ms = self.clock.now_ms(now_s)
        incarnation = (wall_ms & (1 << 48) - 1) << 16 | draws.integer(0, 65_535)
        if bootstrap is None:
            bootstrap = bootstrap_of(settings, incarnation)
            bootstrap.is_durable = self.disk is not None
        else:
            bootstrap.incarnation = incarnation  # it seeds the process's nonces
        if self.disk is not None:
            self._logged = Logged(self.disk, self.heap, self.recorder, bootstrap, lambda: self.disk_extra_s, self._soon)
        hellos = Hellos(settings, self.draws, bootstrap)
        connections = Connections(self.heap, self.network, settings.peer_high_water_bytes, self._soon)
        peering = Peering(self, self.heap, self.network, connections, hellos.initiator, self._answered, self.draws)
        self.process = Process(incarnation, bootstrap, hellos, connections, peering)
        if settings.has_redis:
            self.process.redis = self._listen_for_redis(self.process)
        self._busy_until_s = now_s
        self.recorder.machine(self.name, "started", incarnation)
        self._tend_bootstrap()

    def _listen_for_redis(self, process: Process) -> RedisListener:
        return RedisListener(
            OpenHost(lambda: process.node, lambda: self.clock.now_ms(self.heap.now_s)),
            process.connections,
            self.recorder,
            self.draws.random("redis", self.name, self.lives),
            lambda: self._soon() if self.process is process else None,
            lambda error: self.failed(self, error),
            self._read_directly,
        )

    def crash(self, silent: bool = False, tamper: Callable[[Disk], None] | None = None) -> None:
        """Kill the process. ``silent`` is a power failure, which peers do not notice. ``tamper`` damages the disk."""
        self._is_tampered |= tamper is not None and self.process is not None
        process = self._end("crashed")
        if process is None:
            return
        if self.disk is not None and silent:
            self.disk.crash()
        if self.disk is not None and tamper is not None:
            tamper(self.disk)
        others = self.network.abandon(self, silent)
        if silent:
            self.network.silent.add(self.name)
            self._orphans = others
            for other in others:
                self.heap.after(other.unacknowledged_limit_s, self.network.break_stream, other)
        else:
            for other in others:
                # The kernel closes the dead process's streams after their pending output.
                if other.other is not None:
                    self.network.send(other.other, None)

    def _power_on(self) -> None:
        """Power on after a silent crash. Earlier streams are refused from now on."""
        self.network.silent.discard(self.name)
        orphans, self._orphans = self._orphans, []
        for other in orphans:
            if other.open and other.other is not None:
                self.network.send(other.other, None)

    def stop(self, within_s: float, after_wait: Callable[[], None] = lambda: None) -> None:
        """Ask the node to stop without leaving the ring. ``within_s`` begins after its wait for other owners."""
        process = self.process
        if process is None or process.is_asked_to_stop:
            return
        process.is_asked_to_stop = True
        if process.node is not None:
            process.node.stop_wait.begin(self.heap.now_s)
            process.connections.inputs.append(StopSignaled())
            self._soon()
        self._stop_unless_needed(process, within_s, after_wait)

    def _stop_unless_needed(self, process: Process, within_s: float, after_wait: Callable[[], None]) -> None:
        if self.process is not process:
            return
        if process.node is not None:
            wait = process.node.stop_wait
            log = partial(self.recorder.note, self.name)
            if not wait.is_over(self.heap.now_s, log):
                self.heap.after(POLL_S, self._stop_unless_needed, process, within_s, after_wait)
                return
            wait.end(log)
        self._stop_now(process, within_s)
        after_wait()

    def _stop_now(self, process: Process, within_s: float) -> None:
        process.stopping = True
        self.recorder.machine(self.name, "stopping", process.incarnation)
        if process.node is None:
            self._exit(process)
            return
        process.connections.inputs.append(StopRequested(self.heap.now_s + within_s))
        self._soon()
        self.heap.after(within_s + 2.0, self._exit, process)

    def pause(self) -> None:
        """Suspend the process."""
        if not self.paused:
            self.end_call()
            self.paused = True
            self.recorder.machine(self.name, "paused")

    def resume(self) -> None:
        """Resume the process."""
        if self.paused:
            self.paused = False
            self.recorder.machine(self.name, "resumed")
            self._soon()

    def _exit(self, process: Process) -> None:
        if self.process is process:
            if process.node is not None and process.node.shutdown.has_answered_all:
                process.connections.dismiss_native_clients()
            for connection in list(process.connections.by_number.values()):
                process.connections.close(connection)
            self._end("stopped")

    def _end(self, kind: str) -> Process | None:
        self.end_call()
        self._between = None
        process, self.process = self.process, None
        if process is None:
            return None
        process.peering.end()
        self._waiting.clear()
        self._datagrams.clear()
        logged, self._logged = self._logged, None
        if process.node is not None:
            self.recorder.ended_repair.update(repair_spent([process.node]))
        if process.observer is not None:
            process.observer.ended()
        detail: dict[str, Any] = {}
        if process.observer is not None and logged is not None:
            is_written = logged.end(is_clean=kind == "stopped")
            is_durable = (is_written or self.config.persistence.fsync == "always") and not self._is_tampered
            promised = (self.recorder.sequence, self.heap.now_s) if is_written else logged.promised
            detail = {"is_durable": is_durable, "promised": promised}
            self._former = process.observer
            self.recorder.reports += process.observer.reports()
        elif process.observer is not None:
            process.observer.lost()
        self.recorder.machine(self.name, kind, process.incarnation, **detail)
        return process

    # Network callbacks

    def accept(self, end: End) -> bool:
        """Take a stream, if a process listens."""
        process = self.process
        if process is None or process.stopping:
            return False
        process.connections.adopt(end, process.hellos.acceptor())
        return True

    def _accept_http(self, end: End) -> bool:
        if self.process is None or not self.accept(end):
            return False
        self.process.connections.by_number[end.number].routing = HTTP_ROUTING
        return True

    def _accept_redis(self, end: End, is_cluster: bool = False) -> bool:
        process = self.process
        if process is None or process.stopping or process.redis is None:
            return False
        process.redis.adopt(end, is_cluster)
        return True

    def arrived(self, end: End, data: bytes | None) -> None:
        """Handle stream data, now or when the process is free."""
        if self.process is None:
            return
        self.recorder.delivered(self.settings.index, 1 if data else 0, end.number, data or b"")
        if self.paused or self._busy_until_s > self.heap.now_s:
            self._waiting.append((end, data))
            self._soon()
            return
        process = self.process
        connections = process.connections
        is_idle = not (self._waiting or self._datagrams or connections.received or connections.inputs or self.turn_s)
        is_held = process.admitting is not None and process.admitting.holds(end.number)
        between = self._idle = self._between if is_idle and not is_held else None
        self._take(process, end, data)
        self._idle = None
        try:
            is_served = between is not None and between.serve(end.state)
        except Exception as error:
            self.failed(self, error)
            return
        if not is_served:
            self._turn()

    def datagram(self, payload: bytes, address: Address) -> None:
        """Handle a datagram, now or when the process is free."""
        process = self.process
        if process is None or process.node is None:
            return
        self.recorder.delivered(self.settings.index, 2, 0, payload)
        self._datagrams.append(DatagramReceived(payload, address))
        if self.paused or self._busy_until_s > self.heap.now_s:
            self._soon()
        else:
            self._turn()

    def blocked(self, end: End, blocked: bool) -> None:
        """Pass on that a stream is full, or has room again."""
        if self.process is not None and end.state is not None:
            self.process.connections.blocked(end.state, blocked)

    # Between turns

    def _now(self) -> Instant:
        return Instant(self.heap.now_s, self.clock.now_ms(self.heap.now_s))

    def _read_directly(self, number: int, request: Message) -> Message | None:
        return None if self._idle is None else self._idle.read(number, request)

    def end_call(self) -> None:
        """End the open call of the compiled loop, because something else is about to use the node."""
        if self._between is not None:
            self._between.end_call()

    def _serve_between_turns(self, process: Process, node: Node) -> None:
        if not self.settings.has_direct_writes:
            node.direct_writes.log = NoDirectWrites()
        if self._logged is not None:
            self._logged.before_batch = self.end_call
        self._between = BetweenTurns(
            process,
            node,
            self._logged,
            self.recorder,
            self.draws.stream("loop", self.name, self.lives),
            self._now,
            partial(self._perform, process),
            partial(self._plan_turn, process),
        )

    # Turns

    def _soon(self) -> None:
        if not self._turn_due and not self.paused:
            self._turn_due = True
            self.heap.at(self._busy_until_s, self._late_turn)

    def _late_turn(self) -> None:
        self._turn_due = False
        if self.process is not None:
            if self.paused:
                return
            if self._busy_until_s > self.heap.now_s:
                self._soon()
                return
            self._turn()

    def _take(self, process: Process, end: End, data: bytes | None) -> None:
        connection: Connection = end.state
        hello = connection.hello
        connections = process.connections
        connections.arrived(connection, data)
        if connection.name == "birth":
            messages = [each for number, group in connections.received if number == connection.number for each in group]
            if messages:
                connections.received = [each for each in connections.received if each[0] != connection.number]
            process.peering.bootstrap_progress(connection, messages, hello is not None and connection.hello is None)

    def _turn(self) -> None:
        """Hand everything that waits to the core, and perform what it answers."""
        process = self.process
        if process is None:
            return
        self.end_call()
        if self._waiting:
            waiting, self._waiting = self._waiting, []
            for end, data in waiting:
                if end.open:
                    self._take(process, end, data)
        if process.redis is not None:
            process.redis.resume()
        connections = process.connections
        received, connections.received = connections.received, []
        inputs, connections.inputs = connections.inputs, []
        node = process.node
        if node is None:
            self._turn_before_bootstrap(process, received)
            return
        for _, messages in received:
            count_writes(self.recorder.coverage, messages)
        if self._datagrams:
            inputs += self._datagrams
            self._datagrams = []
        now_s = self.heap.now_s
        if now_s - process.wake_s > _LAG_NOTICE_S:
            inputs.insert(0, LoopLag(now_s - process.wake_s))
            process.wake_s = now_s
        try:
            for released in self._logged.finish() if self._logged is not None else ():
                self._perform(process, released)
            if self.process is not process:
                return
            if process.admitting is not None:
                received = process.admitting.admit(received, partial(self._perform, process))
            effects = (self._logged or node).handle(Instant(now_s, self.clock.now_ms(now_s)), received, inputs)
        except Exception as error:
            self.failed(self, error)
            return
        if self.turn_s:
            self._busy_until_s = now_s + self.turn_s
        self._perform(process, effects)
        if node.cluster.digest != process.digest:
            process.digest = node.cluster.digest
            self.table_changed(self, node)
        if process.wake_s <= now_s:
            process.wake_s = math.inf
        self._plan_turn(process, node.next_deadline())

    def _plan_turn(self, process: Process, due_s: float) -> None:
        """Note the core's state and deadline after a turn or a call."""
        if process.observer is not None:
            process.observer.turned(self.heap.now_s)
        if process.admitting is not None:
            due_s = process.admitting.deadline_before(due_s)
        process.due_s = due_s
        if due_s < process.wake_s:
            process.wake_s = due_s
            self.heap.at(due_s, self._wake, process, due_s)

    def _wake(self, process: Process, wake_s: float) -> None:
        """Handle a deadline, unless it was superseded."""
        if self.process is not process or process.wake_s != wake_s:
            return
        if self.paused or self._busy_until_s > self.heap.now_s:
            self._soon()
            return
        due_s = process.due_s  # only turns and calls change a core, and so its deadline
        if due_s > self.heap.now_s:
            process.wake_s = due_s
            self.heap.at(due_s, self._wake, process, due_s)
            return
        self._turn()

    def _perform(self, process: Process, effects: Effects) -> None:
        """Encode once for all destinations and send; then do the rare things in order."""
        if process.admitting is not None:
            process.admitting.sent(effects)
        send_effects(self.name, self.settings.address, process.connections, self.network, self.recorder, effects)
        for other in effects.others:
            self._perform_other(process, other)

    def _perform_other(self, process: Process, other: object) -> None:
        if isinstance(other, Note):
            self.recorder.note(self.name, other)
        elif isinstance(other, Connect):
            process.peering.connect(other.node_id, other.address)
        elif isinstance(other, Disconnect):
            process.peering.disconnect(other.node_id)
        elif isinstance(other, Close):
            connection = process.connections.by_number.get(other.connection)
            if connection is not None:
                process.connections.close(connection)
        elif isinstance(other, Stopped):
            self.heap.after(_EXIT_S, self._exit, process)
        elif isinstance(other, Halt):
            self.recorder.hashed(self.name, "halt", other.reason)
            self._exit(process)
            self.heap.after(_SUPERVISOR_S, self.start)

    # Bootstrap

    def _tend_bootstrap(self) -> None:
        """Let the bootstrap machine ask, and act on its outcome."""
        process = self.process
        if process is None:
            return
        bootstrap, now_s = process.bootstrap, self.heap.now_s
        if not self.paused:
            if (
                bootstrap.next_cluster is not None
            ):  # the server replaces its node, which loses the same state as a restart
                self.recorder.coverage["a node changed to the other half of a split cluster"] += 1
                self.crash(tamper=Disk.wipe)
                bootstrap.rejoin()
                self.start(bootstrap)
                return
            for question in bootstrap.tick(now_s):
                process.peering.ask(question.address, dict(question.message), question.is_anonymous)
            if process.node is None and bootstrap.outcome is not None:
                self._settle(process)
                if self.process is not process:
                    return
        self._plan_bootstrap(process)

    def _plan_bootstrap(self, process: Process) -> None:
        """See to it that the bootstrap machine is looked at when it wishes, which news may have brought forward."""
        now_s = self.heap.now_s
        due_s = max(process.bootstrap.next_deadline(), now_s + 0.01)
        if due_s < process.bootstrap_wake_s or process.bootstrap_wake_s <= now_s:
            process.bootstrap_wake_s = due_s
            if due_s != float("inf"):
                self.heap.at(due_s, self._bootstrap_due, process, due_s)

    def _bootstrap_due(self, process: Process, due_s: float) -> None:
        if self.process is process and process.bootstrap_wake_s == due_s:
            self._tend_bootstrap()

    def _answered(self, address: Address, reply: Any) -> None:
        process = self.process
        if process is None:
            return
        if reply is None:
            process.bootstrap.handle_unreachable(self.heap.now_s, address, "no answer")
        else:
            process.bootstrap.handle_reply(self.heap.now_s, address, reply)
        if process.node is None and process.bootstrap.outcome is not None:
            self._settle(process)
        if self.process is process:
            self._plan_bootstrap(process)

    def _settle(self, process: Process) -> None:
        """The bootstrap has an outcome: there is a node from now on, or this process ends."""
        outcome = process.bootstrap.outcome
        if isinstance(outcome, Failed) or outcome is None:
            self.recorder.hashed(self.name, "failed", str(outcome))
            self._exit(process)
            self.heap.after(_SUPERVISOR_S, self.start)
            return
        now_s = self.heap.now_s
        instant = Instant(now_s, self.clock.now_ms(now_s))
        me, random = outcome.entry, self.draws.random("node", self.name, self.lives)
        logged = self._logged
        from_disk = logged is not None and logged.is_restart
        complete = outcome.complete or from_disk
        tables = None if logged is None else logged.tables
        node = Node(
            self.config, me.node_id, me.generation, process.bootstrap, outcome.table, complete, random, instant, tables
        )
        node.direct.wake = self._soon
        self.settings.prepare(node)
        try:
            started = [] if logged is None else logged.start(node)
        except Exception as error:
            self.failed(self, error)
            return
        process.begin(node, self.recorder)
        self._serve_between_turns(process, node)
        if self._former is not None and process.observer is not None and logged is not None:
            report_restored(self._former, process.observer)
            detail = {"is_tampered": self._is_tampered, "owned": tuple(node.anti_entropy.context.owned)}
            self.recorder.machine(self.name, "restored", 0, hybrid_ms=node.turn.now_ms, **detail)
            self._former, self._is_tampered = None, self._is_tampered and node.turn.state.disk_failed
        for effects in started:
            self._perform(process, effects)
        process.connections.inputs = process.connections.open_links()
        process.wake_s = now_s
        self.recorder.machine(self.name, "serving", me.generation, complete=outcome.complete, from_disk=from_disk)
        self._soon()

    def _turn_before_bootstrap(self, process: Process, received: list[tuple[int, list[Any]]]) -> None:
        """Answer what comes in while there is no node."""
        answer_before_bootstrap(process.connections, self.network, process.bootstrap, self.heap.now_s, received)
        if process.bootstrap.outcome is not None:
            self._settle(process)
        if self.process is process:
            self._plan_bootstrap(process)
