"""Runs the product's loads (`dynacache.caching`) in virtual time, and records each run of a loader."""

import contextlib
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import Any

import attrs

from dynacache.caching.loading.load import Load
from dynacache.caching.loading.policy import Policy
from dynacache.client.calls import Call
from dynacache.client.steps import Invoke, Runtime, Shielded, Sleep, Steps
from dynacache.common.wire.messages import FLAG_RECEIPT, GET
from dynacache.common.wire.metadata import META_LEASE, META_RECEIPT
from dynacache.common.wire.requests import position

from ..recording.history import OperationKind
from ..recording.loads import LoadCall, LoaderRun
from ..workload.loads import LEASE_S, MAX_WAIT_S
from ..workload.operations import Operation
from .clients import SimClient
from .running import Running

_FLAGS_AT = position(GET, "flags")
_LEASE_AT = position(GET, "lease")


@attrs.define(eq=False)
class _Event:
    sleepers: list[Callable[[], None]] = attrs.field(factory=list)

    def set(self) -> None:
        while self.sleepers:
            self.sleepers.pop(0)()


@attrs.define(eq=False)
class _Waiter:
    """Calls a function once, when some calls or timers have ended."""

    left: int
    then: Callable[[], None]

    def ended(self) -> None:
        self.left -= 1
        if not self.left:
            self.then()


@attrs.frozen
class _Slow:
    """The result of a loader that takes virtual time."""

    seconds: float
    finish: Callable[[], Any]
    dies: bool = False


class SimRuntime(Runtime):
    """Performs steps as events. Its client must pass the end of each call to ``call.waiter.ended``."""

    def __init__(self, client: SimClient) -> None:
        super().__init__(contextlib.nullcontext(), Random(client.draws.stream("loads", client.name).bits()))
        self._client, self._heap = client, client.heap
        self._number = 0
        self._dead: list[Steps[Any]] = []
        """Kept, because collecting them would run their clean-up."""

    @property
    def closed(self) -> bool:
        """A simulated client is never closed."""
        return False

    def now_s(self) -> float:
        """Return the virtual second."""
        return self._heap.now_s

    def new_event(self) -> _Event:
        """Return an event for `Sleep`."""
        return _Event()

    def start(self, steps: Steps[Any]) -> None:
        """Run steps as virtual time passes."""
        self._heap.after(0.0, self._resume, steps, lambda: None)

    def is_loading(self, key: bytes) -> bool:
        """The workload's loaders never call the cache."""
        return False

    def warn(self, text: str, error: BaseException, key: object = None) -> None:
        """Count a warning."""
        self._client.recorder.coverage[f"load: {text}"] += 1

    def wait(self, step: Sleep | Sequence[Call[Any]], then: Callable[[], None]) -> None:
        """Begin a step that takes time, and call ``then`` at its end."""
        if isinstance(step, Sleep):
            waiter = _Waiter(1, partial(self._heap.after, 0.0, then))
            self._heap.after(step.seconds, waiter.ended)
            if step.event is not None:
                step.event.sleepers.append(waiter.ended)
            return
        client, waiter, members = self._client, _Waiter(len(step), then), []
        for call in step:
            self._number -= 1
            call.waiter, call.deadline_s = waiter, self.now_s() + (call.timeout_s or client.timeout_s)
            operation = Operation(self._number, 0.0, client.index, OperationKind.LOAD, b"")
            members.append(
                Running(operation, operation.kind, call, client.recorder.next_sequence(), self.now_s(), None)
            )
            client.running[self._number] = members[-1]
        client.send(members)

    def _resume(self, steps: Steps[Any], outcome: Callable[[], Any]) -> None:
        try:
            try:
                result = outcome()
            except Exception as error:
                step = steps.throw(error)
            else:
                if isinstance(result, _Slow):
                    later = (result.finish,) if result.dies else (self._resume, steps, result.finish)
                    self._heap.after(result.seconds, *later)
                    if result.dies:
                        self._dead.append(steps)
                    return
                step = steps.send(result)
        except StopIteration:
            return
        if isinstance(step, Invoke):
            self._resume(steps, step.function)
        else:
            assert not isinstance(step, Shielded)
            self.wait(step, partial(self._resume, steps, lambda: None))


class _Failed(Exception):
    """A loader's own error."""


@attrs.define(eq=False, repr=False)
class SimLoader(SimClient):
    """A host that calls ``get_or_load``, and deletes the keys that it loads."""

    runs: list[LoaderRun] = attrs.field(factory=list)
    calls: list[LoadCall] = attrs.field(factory=list)
    _unended: int = 0
    _runtime: SimRuntime = attrs.field(init=False)
    _grants: dict[bytes, tuple[float, bool | None, str]] = attrs.field(factory=dict)
    """By holder: when its last read was sent, the answer about the lease, and the node that gave it."""

    def __attrs_post_init__(self) -> None:
        """Prepare the core."""
        SimClient.__attrs_post_init__(self)
        self._runtime = SimRuntime(self)

    @property
    def is_busy(self) -> bool:
        """Whether a call or a background refresh is running."""
        return bool(self._unended or self._runtime.refreshes)

    def start(self, operation: Operation) -> None:
        """Begin one operation now."""
        self._unended += 1
        self._runtime.start(self._call(operation))

    def send(self, members: list[Running]) -> None:
        """Send calls together. A read also asks which node serves it."""
        for running in members:
            if running.call.message[0] == GET:
                running.call.message[_FLAGS_AT] |= FLAG_RECEIPT
        SimClient.send(self, members)

    def _finish(self, running: Running) -> None:
        del self.running[running.operation.number]
        call = running.call
        if call.message[0] == GET and len(call.message) > _LEASE_AT:
            metadata = call.reply[-1] if call.error is None and call.reply is not None else {}
            node = metadata.get(META_RECEIPT, {}).get("coordinator", "")
            self._grants[call.message[_LEASE_AT][0]] = running.call_s, metadata.get(META_LEASE, False), node
        call.waiter.ended()

    def _call(self, operation: Operation) -> Steps[None]:
        given, began_s = operation.arguments, self.heap.now_s
        key = given["load_key"]
        if "load_s" not in given:
            delete = self.requests.delete(key, level="all")
            yield [delete]
            if delete.error is None:
                self.calls.append(LoadCall(key, began_s, self.heap.now_s, None))
        else:
            policy = Policy(
                ttl=3,
                stale_while_revalidate=given.get("stale_s", 0),
                lease=LEASE_S,
                max_wait=MAX_WAIT_S,
                background=True,
            )
            load: Load = Load(self._runtime, self.requests, key, Invoke(lambda: self._run(operation, load)), policy)
            with contextlib.suppress(_Failed):
                number = yield from load.run()
                self.calls.append(LoadCall(key, began_s, self.heap.now_s, number))
        self.recorder.hashed("loaded", operation.number)
        self._unended -= 1

    def _run(self, operation: Operation, load: Load) -> _Slow:
        """Start a loader, whose result is the number of its operation."""
        given, now_s = operation.arguments, self.heap.now_s
        asked_s, lease, node = self._grants.get(load.lease.holder, (now_s, False, ""))
        end_s, ending = now_s + given["load_s"], given.get("ending")
        self.runs.append(LoaderRun(operation.number, given["load_key"], asked_s, now_s, end_s, lease, node))
        self.recorder.coverage[f"a loader ran {'with' if lease else 'without'} the lease"] += 1

        def finish() -> int:
            if ending == "raises":
                raise _Failed
            if ending == "dies":
                self._runtime.renewals.pop(load.lease.holder, None)
                self._unended -= not load.is_refreshing
                self._runtime.refreshes -= load.is_refreshing
            return operation.number

        return _Slow(given["load_s"], finish, ending == "dies")
