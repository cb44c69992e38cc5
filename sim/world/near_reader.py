"""A host that reads the workload's keys through a near cache or with ``max_staleness``, and publishes to itself.

It runs the product's `Shortcuts` and `Conversations`; only timers are here. It writes no key, and has one read and one
publish in flight at a time.
"""

import contextlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import attrs

from dynacache.client.calls import Call
from dynacache.client.channels import Message, listening
from dynacache.client.near import NearCache, NearStore, Tracking
from dynacache.client.shortcuts import Plan, Shortcuts
from dynacache.client.watching import LOOK_S, Conversation, Conversations
from dynacache.common.interests import Interest
from dynacache.common.namespaces.names import split
from dynacache.errors import DynacacheError, RequestError
from dynacache.types import Level

from ..recording.history import OperationKind
from ..recording.pushed import Delivery, Shortcut
from ..workload.operations import Operation
from .clients import SimClient
from .running import Running

_KEYS = 6
_READ_PAUSE_S = 0.04
_PUBLISH_PAUSE_S = 0.3
_LISTEN_PAUSE_S = 1.0
"""The listener is slow, so that messages wait at a node when the publisher moves to another."""
_TIMEOUT_S = 0.5


@attrs.define(eq=False, repr=False)
class SimFollower(SimClient):
    """A client that keeps subscriptions at every node."""

    _number: int = 0
    _is_working: bool = False
    _answering: str = ""
    """The node whose items are being taken."""

    def stop(self) -> None:
        """Send nothing more."""
        self._is_working = False

    def _send(self, call: Call[Any], then: Callable[[], None]) -> None:
        if not self._is_working:
            return
        self._number += 1
        now_s = self.heap.now_s
        call.waiter, call.deadline_s = then, now_s + (call.timeout_s or _TIMEOUT_S)
        operation = Operation(self._number, 0.0, self.index, OperationKind.GET, b"")
        self.running[self._number] = running = Running(operation, operation.kind, call, 0, now_s, None)
        self._attempt(running)

    def _finish(self, running: Running) -> None:
        del self.running[running.operation.number]
        running.call.waiter()

    def _follow(self, interest: Interest[Any], take: Callable[[Any], None], pause_s: float) -> None:
        conversations = Conversations(interest, self._random)
        ended: list[Conversation[Any]] = []

        def look() -> None:
            begun, gone = conversations.follow(self.router.nodes)
            ended.extend(gone)
            for one in begun:
                ask(one)
            if self._is_working:
                self.heap.after(LOOK_S, look)

        def ask(one: Conversation[Any]) -> None:
            if one not in ended:
                call = one.next_call()
                self._send(call, lambda: answered(one, call))

        def answered(one: Conversation[Any], call: Call[Any]) -> None:
            try:
                items = one.answered(call, 0)
            except RequestError:  # a node that has just started does not know the cluster's version yet
                self.heap.after(LOOK_S, ask, one)
                return
            self._answering = one.name
            for item in items:
                take(item)
            self.heap.after(max(one.delay_s(self.heap.now_s), pause_s), ask, one)

        look()


@attrs.define(eq=False, repr=False)
class SimNearReader(SimFollower):
    """The host. It works from `begin` until `stop`."""

    shortcuts_taken: list[Shortcut] = attrs.field(factory=list)
    deliveries: list[Delivery] = attrs.field(factory=list)
    _shortcuts: Shortcuts = attrs.field(init=False)
    _keys: Sequence[bytes] = ()
    _bound_s: float = 0.0
    _fills: dict[tuple[bytes, str], tuple[int, int, object]] = attrs.field(factory=dict)
    """When the latest quorum read of a key was called, when it returned, and what."""

    def begin(self, bound_s: float, operations: Sequence[Operation]) -> None:
        """Start reading the first few keys that a workload sets."""
        self._keys = list(dict.fromkeys(each.key for each in operations if each.kind is OperationKind.SET))[:_KEYS]
        self._bound_s, self._is_working = bound_s, True
        clock, lock = (lambda: self.heap.now_s), contextlib.nullcontext()
        store = NearStore(NearCache(bound_s, max_entries=_KEYS - 1), clock, lock)
        self._shortcuts = Shortcuts(clock, lock, store)
        self.requests = attrs.evolve(self.requests, near_store=store)
        self._follow(Tracking(bound_s), store.take, 0.0)
        self._follow(listening(b"", self.requests.codec, ["channel"], ()), self._deliver, _LISTEN_PAUSE_S)
        self._publish(1)
        if self._keys:
            self._read()

    # Reads

    def _read(self) -> None:
        if not self._is_working:
            return
        key, is_near = self._random.choice(self._keys), self._random.random() < 0.8
        namespace, plain = split(key)
        call = self.requests.of_namespace(namespace).get(plain, max_staleness=None if is_near else self._bound_s / 2)
        sequence, at_s = self.recorder.stamp()
        plan = self._shortcuts.begin([call])
        self._continue(plan, partial(self._note, call, key, is_near, sequence, at_s, not plan.todo))

    def _continue(self, plan: Plan, then: Callable[[], None]) -> None:
        def answered() -> None:
            self._shortcuts.advance(plan)
            self._continue(plan, then)

        if plan.todo:
            self._send(plan.todo[0], answered)
        else:
            self._shortcuts.end(plan)
            then()

    def _note(self, call: Call[Any], key: bytes, is_near: bool, sequence: int, at_s: float, is_hit: bool) -> None:
        self.heap.after(_READ_PAUSE_S, self._read)
        try:
            value = call.result(0)
        except DynacacheError:
            return
        how, bound_s = ("the near cache", self._bound_s) if is_near else ("one replica", self._bound_s / 2)
        # The node reads a quorum for the near cache, also if a retry names the level `one`.
        if is_hit or (not is_near and call.message[3] == Level.ONE):
            self.recorder.coverage[f"a bounded read was answered by {how}"] += 1
            self.shortcuts_taken.append(Shortcut(sequence, at_s, key, value, bound_s, how, *self._fills[key, how]))
        else:
            self._fills[key, how] = sequence, self.recorder.next_sequence(), value

    # Subscriptions

    def _publish(self, number: int) -> None:
        call = self.requests.publish("channel", number)
        self._send(call, lambda: self.heap.after(_PUBLISH_PAUSE_S, self._publish, number + 1))

    def _deliver(self, item: object) -> None:
        if isinstance(item, Message):
            self.recorder.coverage["a published message was delivered"] += 1
            self.deliveries.append(Delivery(self.recorder.next_sequence(), self._answering, item.data))
