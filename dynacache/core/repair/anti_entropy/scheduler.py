"""Runs anti-entropy sessions, one request at a time and within the rate limit.

A session is a dozen round trips with loops, so it is a generator and not a state table. It yields each step
and does no I/O. If the peer times out, refuses our member table or sends a malformed reply, the generator is closed,
and nothing needs undoing (see ``peer``). The ``ended`` callback runs exactly once.
"""

from collections.abc import Callable, Generator, Mapping
from functools import partial
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

import attrs

from dynacache.common.wire.peers import unnumbered
from dynacache.core.events import Message
from dynacache.core.repair.anti_entropy.context import AntiEntropyContext, size_of
from dynacache.errors import DynacacheError
from dynacache.types import NodeId

_T = TypeVar("_T")

_Given = ParamSpec("_Given")


@attrs.frozen
class Ask:
    """A request to the peer. It gets its id, clock and table digest when it is sent."""

    declaration: Callable[..., tuple[Any, ...]]
    fields: Mapping[str, object]

    @classmethod
    def of(
        cls,
        declaration: Callable[Concatenate[int, int, int, _Given], tuple[Any, ...]],
        /,
        *_: _Given.args,
        **fields: _Given.kwargs,
    ) -> Self:
        """Return a request with the fields after the digest, which are given by keyword."""
        return cls(declaration, fields)


@attrs.frozen
class MergeLarge:
    """Large collections to merge with the peer's. It is resumed with the keys that have failed."""

    keys: list[bytes]


@attrs.frozen
class Delay:
    """A delay before the next step."""

    seconds: float


Steps = Generator[Ask | MergeLarge | Delay, Any, _T]
"""A session or part of one. An ``Ask`` is resumed with the reply message."""


class GaveUp(Exception):
    """The session cannot continue now. The next one retries."""


@attrs.define(eq=False)
class _Running:
    """A running session, and the ``Waiter`` for its replies."""

    runner: "Runner"
    node_id: NodeId
    steps: Steps[None]
    ended: Callable[[bool], None]
    held: Ask | MergeLarge | None = None
    wake_s: float = float("-inf")
    """When to continue, or infinity while waiting for a reply."""

    def answered(self, message: Message) -> None:
        size_bytes = size_of(message)
        context = self.runner.context
        context.counters.bytes_received += size_bytes
        context.pace.moved(size_bytes, context.port.now_s)
        self.runner.proceed(self, message)

    def failed(self) -> None:
        self.runner.end(self, False)


@attrs.define(eq=False)
class Runner:
    """The running sessions, oldest first."""

    context: AntiEntropyContext
    running: list[_Running] = attrs.field(factory=list)

    def start(self, node_id: NodeId, steps: Steps[None], ended: Callable[[bool], None]) -> None:
        """Start a session. ``ended`` receives whether it ran to completion."""
        running = _Running(self, node_id, steps, ended)
        self.running.append(running)
        self.proceed(running, None)

    @property
    def has_room(self) -> bool:
        """Whether another session may start."""
        return len(self.running) < self.context.settings.session_limit

    def is_running(self, node_id: NodeId) -> bool:
        return any(each.node_id == node_id for each in self.running)

    def tick(self) -> None:
        """Continue the sessions whose delay has passed."""
        now_s = self.context.port.now_s
        for running in list(self.running):
            if running.wake_s <= now_s:
                if running.held is not None:
                    self._ask(running, running.held)
                else:
                    self.proceed(running, None)

    def next_due_s(self) -> float:
        return min((running.wake_s for running in self.running), default=float("inf"))

    def stop_all(self) -> None:
        for running in list(self.running):
            self.end(running, False)

    def proceed(self, running: _Running, answer: object) -> None:
        """Run a session's next step."""
        if running not in self.running:
            return
        try:
            with self.context.pace.working(self.context.port.now_s):
                step = running.steps.send(answer)
        except StopIteration:
            self.end(running, True)
            return
        except GaveUp:
            self.end(running, False)
            return
        except (DynacacheError, LookupError, TypeError, ValueError, ArithmeticError, AttributeError):
            self.end(running, False)
            raise
        if isinstance(step, Delay):
            running.wake_s = self.context.port.now_s + step.seconds
        else:
            self._ask(running, step)

    def end(self, running: _Running, finished: bool) -> None:
        if running not in self.running:
            return
        self.running.remove(running)
        running.steps.close()
        running.ended(finished)

    def _ask(self, running: _Running, ask: Ask | MergeLarge) -> None:
        context = self.context
        port = context.port
        pace = context.pace
        ready_s = pace.ready_s(port.now_s)
        if ready_s > port.now_s:
            running.held = ask
            running.wake_s = ready_s
            return
        running.held, running.wake_s = None, float("inf")
        if isinstance(ask, MergeLarge):
            assert context.reconcile is not None
            context.reconcile(running.node_id, ask.keys, partial(self.proceed, running))
            return
        size_bytes = size_of(tuple(ask.fields.values()))
        context.counters.bytes_sent += size_bytes
        pace.moved(size_bytes, port.now_s)
        request = unnumbered(ask.declaration, digest=port.digest, **ask.fields)
        port.ask(running.node_id, request, running, context.settings.answer_timeout_ms)
