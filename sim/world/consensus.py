"""Runs the workload on a strong namespace and on locks, and acts as the operator who resets lost acceptors."""

import math
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import attrs

from dynacache.client.calls import Call
from dynacache.client.locks import Lease
from dynacache.client.results import Fetched, Written
from dynacache.common.wire.messages import TRANSACT
from dynacache.common.wire.requests import TIMEOUT_AT, build
from dynacache.core.node import Node
from dynacache.errors import DynacacheError

from ..recording.consensus import Action, ConsensusHistory, Tenure
from ..recording.history import OperationKind
from ..workload.operations import Operation
from .clients import SimClient
from .running import Running

NAMESPACE = "strong"
_WITH_VALUE = frozenset({"set", "add", "replace", "compare_and_set", "get_and_set"})
_Then = Callable[[Any], None]


@attrs.define(eq=False, repr=False)
class ConsensusClient(SimClient):
    """A client that runs calls for ``Consensus``, and leaves nothing in the ordinary history."""

    _waiting: dict[int, _Then] = attrs.field(factory=dict)
    _calls: int = 0

    def carry(self, call: Call[Any], then: _Then) -> None:
        """Run a call with retries, then pass on its result or its error."""
        self._calls = number = self._calls + 1
        call.deadline_s, self._waiting[number] = self.heap.now_s + self.timeout_s, then
        operation = Operation(number, 0.0, self.index, OperationKind.CONSENSUS, b"", {})
        self.running[number] = Running(operation, operation.kind, call, 0, self.heap.now_s, None)
        self._attempt(self.running[number])

    def _finish(self, running: Running) -> None:
        del self.running[running.operation.number]
        try:
            result = running.call.result(self.clock.now_ms(self.heap.now_s))
        except DynacacheError as error:
            result = error
            self.recorder.coverage[f"consensus {'refused' if error.definite else 'unknown'}"] += 1
        self.recorder.hashed("consensus", self.name, running.operation.number, isinstance(result, DynacacheError))
        self._waiting.pop(running.operation.number)(result)


@attrs.define(eq=False, repr=False)
class Consensus:
    """The strong workload of one run. Without clients it does nothing."""

    clients: list[ConsensusClient] = attrs.field(factory=list)
    history: ConsensusHistory = attrs.field(factory=ConsensusHistory)
    is_created: bool = False
    _seen: dict[tuple[str, str], tuple[bytes, Any]] = attrs.field(factory=dict)
    """The version and value of each key that each client saw last."""

    @property
    def is_at_rest(self) -> bool:
        """Whether no call is under way."""
        return not any(client.running for client in self.clients)

    def create(self) -> bool:
        """Try to create the namespace, and return whether that is done."""
        if self.clients and not self.is_created and self.is_at_rest:
            client = self.clients[0]
            call = client.requests.of_namespace(NAMESPACE).configure({"mode": "strong"})
            client.carry(call, lambda result: setattr(self, "is_created", isinstance(result, dict)))
        return self.is_created or not self.clients

    def start(self, operation: Operation) -> None:
        """Begin an operation, unless a reset has ended the guarantees."""
        client, arguments = self.clients[operation.client], operation.arguments
        if self.history.unavailable:
            return
        if arguments["action"] == "lock":
            self._acquire(client, arguments["name"], arguments["ttl_s"], arguments["hold_s"])
        else:
            self._call(client, arguments["action"], arguments["name"], operation.number, arguments.get("ttl_s"))

    def unfinished(self, nodes: Sequence[Node]) -> str:
        """Return what the acceptors have yet to do, on a healthy network. Reset them if a majority is lost."""
        for node in nodes if self.clients else ():
            if pending := node.strong.reconfiguration.pending():
                if self.is_at_rest and all(each.strong.group.why_unavailable() for each in nodes):
                    self.history.unavailable = pending
                    self.clients[0].recorder.coverage["consensus reset"] += 1
                    self.clients[0].carry(self.clients[0].requests.command("strong_reset"), lambda _: None)
                return f"{node.node_id}: {pending}"
        return ""

    def read_back(self) -> None:
        """Read every key once more."""
        for name in sorted({each.name for each in self.history.actions}) if not self.history.unavailable else ():
            self._call(self.clients[0], "get", name, 0, None)

    def _call(self, client: ConsensusClient, action: str, name: str, number: int, ttl_s: float | None) -> None:
        version, demanded = self._seen.get((client.name, name), (None, None))
        action = "add" if action == "compare_and_set" and version is None else action
        value = number if action in _WITH_VALUE else None
        given = [*([version] if action == "compare_and_set" else []), *([value] if action in _WITH_VALUE else [])]
        method = getattr(client.requests.of_namespace(NAMESPACE), "fetch" if action == "get" else action)
        call = method(name, *given, **({"ttl": ttl_s} if ttl_s else {}))
        if action == "increment" and number & 1:
            message = build(TRANSACT, keys=[call.key], language="count", program=call.key, timeout_ms=0)
            call = Call(message, TIMEOUT_AT[TRANSACT], call.key, lambda reply, *_: reply[2], False, True)
        begun = Action(name, action, client.heap.now_s, math.inf, value, None, demanded, ttl_s)
        client.carry(call, partial(self._ended, client, begun))

    def _ended(self, client: ConsensusClient, begun: Action, result: Any) -> None:
        if isinstance(result, DynacacheError):
            if not result.definite:
                self.history.actions.append(begun)
            return
        if isinstance(result, Fetched):
            if result.version is not None:
                self._seen[client.name, begun.name] = result.version, result.value
            result = result.value
        elif isinstance(result, Written):
            if result and result.version is not None:
                self._seen[client.name, begun.name] = result.version, begun.value
            result = result.applied
        client.recorder.coverage[f"consensus {begun.action}"] += 1
        self.history.actions.append(attrs.evolve(begun, returned_s=client.heap.now_s, result=result))

    def _acquire(self, client: ConsensusClient, name: str, ttl_s: float, hold_s: float) -> None:
        """Try once to take a lock, renew it halfway through, and release it."""
        heap, lease = client.heap, Lease(name, name.encode(), client.requests.next_id(), int(ttl_s * 1000))

        def hold(then: Callable[[float], None]) -> None:
            sent_s = heap.now_s
            client.carry(
                lease.hold(sent_s, None),
                lambda got: then(sent_s) if type(got) is int and lease.held(got, sent_s) else None,
            )

        def granted(sent_s: float) -> None:
            tenure = Tenure(name, lease.token, sent_s, heap.now_s, lease.ends_s)
            client.recorder.coverage["consensus lock"] += 1
            self.history.tenures.append(tenure)
            heap.after(hold_s / 2, hold, lambda _: renewed(tenure))

        def renewed(tenure: Tenure) -> None:
            tenure.ends_s = min(lease.ends_s, heap.now_s + hold_s / 2)
            heap.after(hold_s / 2, client.carry, lease.release(), lambda _: None)

        hold(granted)
