"""Chooses the waiting writes that a saturated node refuses as busy.

A write that started just before its timeout would be applied after its caller had given up, and then be retried. That
wasted work would keep an overload alive. So a native write is refused, unrun, when it has used half of its timeout. A
delete waits a quarter longer, and so outlasts the sets around it.

An HTTP write has no ``STAMP``, and its timeout starts when it runs. It is refused after `UNDATED_PATIENCE_MS`. A Redis
write has no timeout, and only waits. A costly read is treated like a write.
"""

import math
from typing import Final, NamedTuple

from dynacache.common.wire.busy import is_removal
from dynacache.common.wire.deadlines import AGE_SLACK_MS
from dynacache.common.wire.messages import SET, STAMP
from dynacache.common.wire.requests import field_of, keys_of
from dynacache.core.admission.request_costs import cost_of
from dynacache.core.coordinator.request.lateness import age_of_stamp_ms
from dynacache.core.events import Message

PATIENCE_LIMIT_MS: Final = 500
"""Also for a write with a long timeout, because the requests behind it on its connection may have the usual one."""
UNDATED_PATIENCE_MS: Final = 2_000

_REMOVAL_FACTOR: Final = 1.25
_LARGE_BYTES: Final = 1024 * 1024
"""A larger value may take longer than `PATIENCE_LIMIT_MS` just to arrive."""


class Waited(NamedTuple):
    """What dates the head of a backlog."""

    stamp: Message | None
    queued_ms: float
    """How long ago the node read it."""
    now_ms: int
    is_native: bool


def shed(backlog: list[Message], waited: Waited) -> list[Message]:
    """Remove the leading writes that have waited for too long from a backlog, and return them.

    Later writes of the same frame to their keys go with them, so that the client can retry them all in order.
    """
    stamp = waited.stamp
    kept: list[Message] = []
    refused: list[Message] = []
    refused_keys: set[bytes] = set()
    for message in backlog:
        if message[0] == STAMP:
            stamp = message
            refused_keys.clear()
        elif cost_of(message):
            keys = keys_of(message)
            if _has_waited_too_long(message, stamp, waited) or not refused_keys.isdisjoint(keys):
                refused.append(message)
                refused_keys.update(keys)
                continue
            if not refused_keys:
                break
        kept.append(message)
    if refused:
        backlog[: len(kept) + len(refused)] = kept
    return refused


def _has_waited_too_long(write: Message, stamp: Message | None, waited: Waited) -> bool:
    timeout_ms = field_of(write, "timeout_ms")
    if type(timeout_ms) is not int or timeout_ms <= 0:
        return False
    factor = _REMOVAL_FACTOR if is_removal(write) else 1
    if not waited.is_native:
        return waited.queued_ms > factor * UNDATED_PATIENCE_MS
    is_large = write[0] == SET and len(field_of(write, "payload")) >= _LARGE_BYTES
    patience_ms = factor * min(timeout_ms / 2, math.inf if is_large else PATIENCE_LIMIT_MS)
    age_ms = 0 if stamp is None else age_of_stamp_ms(stamp, waited.now_ms)
    return max(waited.queued_ms, age_ms if age_ms > AGE_SLACK_MS else 0) > patience_ms
