"""Runs the workload of Lua scripts. Native clients send them, because those can choose an owner."""

from collections.abc import Callable
from typing import Any

import attrs

from dynacache.client.calls import Call
from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import DONE, PAYLOAD_RAW, SET, TRANSACT
from dynacache.common.wire.requests import RESULT_AT, TIMEOUT_AT, build
from dynacache.core.redis.programs import LANGUAGE
from dynacache.errors import DynacacheError, UncertainError

from ..options import FIRST_NAMESPACE
from ..recording.transactions import ScriptCall
from ..workload.operations import Operation
from ..workload.scripts import AUDIT, CHOICES, JOB
from .consensus import ConsensusClient


def start_script(client: ConsensusClient, operation: Operation, record: Callable[[ScriptCall], None]) -> None:
    """Begin an operation, and record its outcome when it ends."""
    begun = ScriptCall(operation.arguments["burst"], operation.arguments["action"], operation.number)

    def ended(result: Any) -> None:
        if isinstance(result, DynacacheError):
            record(attrs.evolve(begun, error=str(result), is_refused=result.definite))
        else:
            client.recorder.coverage[f"script {begun.action}"] += 1
            record(attrs.evolve(begun, result=result))

    head = b"burst%d:" % begun.burst
    key = qualify(FIRST_NAMESPACE, head)
    number = b"%d" % begun.number
    if begun.action == "set":
        message = build(SET, key=key + b"pointer", payload_flags=PAYLOAD_RAW, payload=number, timeout_ms=0)
    else:
        text = AUDIT if begun.action == "audit" else JOB % CHOICES[begun.action]
        program = [FIRST_NAMESPACE, 2, [[b"EVAL", text.encode(), b"1", head, number]], None]
        message = build(TRANSACT, keys=[key], language=LANGUAGE, program=program, timeout_ms=0)
    call: Call[Any] = Call(message, TIMEOUT_AT[message[0]], key, _numbers, False, True)
    call.spread = operation.arguments["owner"]
    client.carry(call, ended)


def _numbers(reply: Any, default: Any, wall_ms: int) -> tuple[int, ...]:
    """Return the numbers in the string that a script has returned."""
    if reply[0] == DONE:
        return ()
    outcome, _ = reply[RESULT_AT]
    if isinstance(outcome, str) or not outcome[0].startswith(b"$"):
        raise UncertainError(f"the script has failed: {outcome}")
    _, *numbers = outcome[0].split()
    return tuple(map(int, numbers))
