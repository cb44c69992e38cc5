"""A program on one key of a strong namespace. It runs inside the change function, so it is linearizable."""

from collections.abc import Callable
from typing import Any, Final

import attrs

from dynacache.common.namespaces.settings import NamespaceSettings
from dynacache.common.wire.messages import GET, RESULT
from dynacache.common.wire.requests import KEY_AT
from dynacache.core.coordinator.request.parse import Request
from dynacache.core.coordinator.transaction.programs import Program, Scope
from dynacache.core.events import ConnectionId, Message
from dynacache.core.strong.group import Group
from dynacache.core.strong.operations import KeyOperation
from dynacache.core.strong.proposer import Operation
from dynacache.core.strong.state import State
from dynacache.errors import CrossPartition, DynacacheError

ONE_KEY: Final = "a transaction in a strong namespace can use only one key"


@attrs.define(eq=False)
class ProgramOperation(Operation):
    """Runs a program on a copy of the register. ``parse`` checks one of its requests."""

    group: Group
    connection: ConnectionId
    rid: int
    program: Program
    namespace: NamespaceSettings
    parse: Callable[[Message], Request]

    def apply(self, state: State) -> tuple["_Register", Any]:
        """Return the attempt with its result."""
        scope = _Register(self, state)
        result = scope.interpret()
        state.restore(scope.state.snapshot())
        return scope, result

    def finish(self, result: Any) -> None:
        """Publish the messages of the attempt that was accepted, and answer."""
        if isinstance(result, DynacacheError):
            self.group.turn.fail(self.connection, self.rid, result)
        else:
            scope, outcome = result
            scope.publish()
            scope.count_refusals()
            for read, reply in scope.reads:
                read.count(reply)
            self.group.turn.effects.send(self.connection, (RESULT, self.rid, outcome))


class _Register(Scope):
    def __init__(self, operation: ProgramOperation, state: State) -> None:
        super().__init__(operation.program, operation.group.turn.now_ms)
        self.operation = operation
        self.loaded = state
        self.state = attrs.evolve(state)
        self.reads: list[tuple[KeyOperation, Message]] = []

    def run_on_key(self, request: Message) -> Message:
        outer = self.operation
        self._require_declared(request[KEY_AT])
        parsed = outer.parse(request)
        parsed.operation_id = None
        step = KeyOperation(outer.group, outer.connection, parsed.rid, parsed, outer.namespace, is_in_transaction=True)
        operation: Operation = step
        operation.is_read = False
        reply: Message = operation.apply(self.state)
        if parsed.operation == GET:
            self.reads.append((step, reply))
        return reply

    def version_of(self, key: bytes) -> bytes:
        self._require_declared(key)
        return b"%d %d %d" % (self.state.version, self.state.expire_ms, self.state.found)

    def forget_writes(self) -> None:
        self.state = attrs.evolve(self.loaded)
        self.reads.clear()

    def _require_declared(self, key: Any) -> None:
        if key != self.program.keys[0]:
            raise CrossPartition(ONE_KEY)
