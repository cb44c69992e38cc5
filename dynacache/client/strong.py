"""Makes a write to a strong namespace safe to retry.

Such a namespace applies each operation id once, so even conditional writes and increments can be sent again. The write
names level ``strong``. If the namespace has been dropped meanwhile, it is therefore refused instead of applied twice.
"""

from collections.abc import Callable
from typing import Any, TypeVar

from dynacache.client.calls import Call
from dynacache.common.wire.messages import FLAG_PREVIOUS
from dynacache.common.wire.requests import FLAGS_AT, LEVEL_AT, STRONG_WRITES, position
from dynacache.types import Level

_CallT = TypeVar("_CallT", bound=Call[Any])
_STRONG = int(Level.STRONG)


def exactly_once(call: _CallT, next_id: Callable[[], bytes]) -> _CallT:
    """Give a write an operation id, unless it returns the previous value, which nodes do not remember."""
    message = call.message
    kind = message[0]
    level, operation_id, flags = LEVEL_AT[kind], position(kind, "operation_id"), FLAGS_AT[kind]
    message += [None] * (max(operation_id, flags) + 1 - len(message))
    message[level] = _STRONG
    if not (message[flags] or 0) & FLAG_PREVIOUS:
        message[operation_id], call.repeatable = message[operation_id] or next_id(), True
    return call


def is_strong(call: Call[Any]) -> bool:
    """Return whether a call is a write at level ``strong``."""
    kind = call.message[0]
    return kind in STRONG_WRITES and call.message[LEVEL_AT[kind]] == _STRONG
