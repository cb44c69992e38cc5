"""Combines several operations into one atomic BATCH request.

They keep their order and meaning but share one consistency level and timeout. A batch whose outcome is unknown is
never retried, because an increment in it might count twice.
"""

from collections.abc import Sequence
from typing import Any, Final

from dynacache.client.calls import PAYLOAD_AT, Call, call_of
from dynacache.client.options import Duration, Options, optional_timeout_s
from dynacache.client.results import Reply, returned_payload
from dynacache.common.namespaces.names import split
from dynacache.common.wire.messages import (
    BATCH,
    BATCH_LIMIT_BYTES,
    BATCH_LIMIT_COUNT,
    BATCHED,
    SET,
)
from dynacache.common.wire.requests import IN_BATCH, LEVEL_AT, OPERATION_ID_AT, build
from dynacache.errors import ConditionFailed, InvalidRequest, ProtocolError
from dynacache.types import Level

_SHOWN_COUNT: Final = 3
_SHOWN_CHARACTERS: Final = 60


def batch_call(
    options: Options, calls: Sequence[Call[Any]], level: Level | str | None, timeout: Duration | None
) -> Call[list[Any]]:
    """Return one call for several. Raises InvalidRequest if there are too many, or one is not on a single key."""
    if not 0 < len(calls) <= BATCH_LIMIT_COUNT:
        raise InvalidRequest(f"a batch must have 1 to {BATCH_LIMIT_COUNT} operations, got {len(calls)}")
    size = sum(len(call.message[PAYLOAD_AT]) for call in calls if call.message[0] == SET)
    if size > BATCH_LIMIT_BYTES:
        raise InvalidRequest(f"a batch's values can total at most {BATCH_LIMIT_BYTES} bytes, got {size}")

    def decode(reply: Reply, _: Any, wall_ms: int) -> list[Any]:
        if reply[0] != BATCHED:
            raise ProtocolError(f"unexpected reply of kind {reply[0]!r} to a batch")
        refused, answers = reply[2], reply[3]
        if refused:
            raise _refusal(calls, refused)
        replies = [[kind, 0, *fields] for kind, *fields in answers]
        try:
            return [call.decode(each, call.default, wall_ms) for call, each in zip(calls, replies, strict=True)]
        except ProtocolError as error:
            error.payloads = tuple(payload for payload in map(returned_payload, replies) if payload is not None)
            raise

    message = build(BATCH, requests=[_item(call) for call in calls], level=options.write(level), timeout_ms=0)
    return call_of(message, calls[0].key, decode, optional_timeout_s(timeout))


def _refusal(calls: Sequence[Call[Any]], refused: Sequence[int]) -> ConditionFailed:
    """Return the error that names the operations whose conditions failed."""
    keys = [split(calls[place].key or b"")[1] for place in refused[:_SHOWN_COUNT]]
    shown = ", ".join(repr(key.decode("utf-8", "backslashreplace")[:_SHOWN_CHARACTERS]) for key in keys)
    error = ConditionFailed(f"nothing was changed: the condition of operation {list(refused)} ({shown}) does not hold")
    error.positions = tuple(refused)
    return error


def _item(call: Call[Any]) -> list[Any]:
    """Return a call's message without the fields that the batch shares, and without empty trailing fields."""
    item = list(call.message)
    if item[0] not in IN_BATCH:
        raise InvalidRequest("a batch can only contain operations on single keys")
    level_at = LEVEL_AT[item[0]]
    item[level_at] = item[call.timeout_position] = 0
    if len(item) > (place := OPERATION_ID_AT.get(item[0], len(item))):
        item[place] = None
    while len(item) > level_at and not item[-1]:
        item.pop()
    return [item[0], *item[2:]]
