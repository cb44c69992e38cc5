"""Runs the workload of transactions, and interprets its program on the nodes."""

from collections.abc import Sequence
from functools import partial
from typing import Any

import attrs

from dynacache.client.calls import Call
from dynacache.common.encoding.values import decode_value
from dynacache.common.wire.messages import BATCH, CALL, GET, INCREMENT, TRANSACT, VALUE
from dynacache.common.wire.requests import TIMEOUT_AT, build
from dynacache.core.redis.mapping import element_bytes
from dynacache.errors import DynacacheError

from ..recording.transactions import Step
from ..workload.operations import Operation
from ..workload.transactions import NAMES, PUSH, RANGE, VOLLEY, element_of, key_of
from .consensus import ConsensusClient


@attrs.define(eq=False, repr=False)
class TransactionClient(ConsensusClient):
    """Sends nothing while it is corked, so that several calls share a frame."""

    _is_corked: bool = False

    def carry_together(self, calls: Sequence[tuple[Call[Any], Any]]) -> None:
        """Like ``carry``, for each call and its continuation."""
        self._is_corked = True
        for call, then in calls:
            self.carry(call, then)
        self._is_corked = False
        for link in list(self._links.values()):
            self._flush(link)

    def _flush(self, link: Any) -> None:
        if not self._is_corked:
            super()._flush(link)


@attrs.define(eq=False, repr=False)
class Transactions:
    """The transactions of one run. Without clients it does nothing."""

    level: int = 0
    clients: list[TransactionClient] = attrs.field(factory=list)
    steps: list[Step] = attrs.field(factory=list)
    groups: set[int] = attrs.field(factory=set)

    @property
    def is_at_rest(self) -> bool:
        """Whether no call is under way."""
        return not any(client.running for client in self.clients)

    @property
    def keys(self) -> set[bytes]:
        """The keys that may have been written."""
        return {key_of(group, name) for group in self.groups for name in NAMES}

    def start(self, operation: Operation) -> None:
        """Begin an operation."""
        client, arguments = self.clients[operation.client], operation.arguments
        group, calls = arguments["group"], []
        for action, number, message in self._messages(arguments["action"], group, operation.number):
            call: Call[Any] = Call(message, TIMEOUT_AT[message[0]], key_of(group, "a"), _result, False, True)
            call.spread = arguments["owner"]
            calls.append((call, partial(self._ended, client, Step(group, action, number, client.heap.now_s, 0.0))))
        client.carry_together(calls)

    def _messages(self, action: str, group: int, number: int) -> list[tuple[str, int, list[Any]]]:
        a, b, log, n, queue = keys = [key_of(group, name) for name in NAMES]
        terms = {"level": self.level, "timeout_ms": 0}
        if action == "transfer":  # half of them do not declare all their keys, and half are sliced
            declared = keys[: 3 if number & 1 else 1]
            terms["sliced"] = bool(number & 2)
            return [(action, number, build(TRANSACT, keys=declared, language=action, program=[group, number], **terms))]
        if action == "audit":
            reads = [[GET, a], [GET, b], [CALL, log, RANGE, []], [GET, n], [CALL, queue, RANGE, []]]
            return [(action, number, build(BATCH, requests=reads, **terms))]
        messages = []
        for each in range(number, number + VOLLEY):
            messages.append(("increment", each, build(INCREMENT, key=n, delta=1, **terms)))
            messages.append(("push", each, build(CALL, key=queue, call=PUSH, arguments=[[element_of(each)]], **terms)))
        return messages

    def _ended(self, client: TransactionClient, begun: Step, result: Any) -> None:
        if not isinstance(result, DynacacheError):
            client.recorder.coverage[f"transaction {begun.action}"] += 1
        elif result.definite:
            return
        else:
            result = None
        self.steps.append(attrs.evolve(begun, returned_s=client.heap.now_s, result=result))


def _result(reply: Any, default: Any, wall_ms: int) -> Any:
    """Decode a reply. An audit gives numbers and lists of numbers."""
    if len(reply) == 3:
        return reply[2]
    a, b, log, n, queue = reply[3]
    numbers = [int(decode_value(each[1], each[2])) if each[0] == VALUE else 0 for each in (a, b, n)]
    return [*numbers[:2], _numbers_in(log[1]), numbers[2], _numbers_in(queue[1])]


def _numbers_in(elements: list[bytes]) -> list[int]:
    return [int(element_bytes(each)) for each in elements]
