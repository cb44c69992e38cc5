"""The refusal of a request that has queued for too long at a saturated node, and which requests it concerns."""

from collections.abc import Sequence
from typing import Any, Final

from dynacache.common.wire.messages import DELETE, ERROR, GET, WRITE_MANY
from dynacache.common.wire.requests import LEVEL_AT, field_of
from dynacache.errors import Overloaded
from dynacache.types import Level

_TEXT: Final = "the node is busy with earlier requests, so this one was not run"
_GET_LEVEL_AT: Final = LEVEL_AT[GET]
_ABOVE_ONE: Final = tuple(int(level) for level in Level if level > Level.ONE)


def busy_refusal(rid: int) -> tuple[Any, ...]:
    """Return the reply that refuses a request."""
    return ERROR, rid, Overloaded.code, _TEXT, True


def is_busy(reply: Sequence[Any] | None) -> bool:
    """Return whether a reply is a `busy_refusal`."""
    match reply:
        case [kind, _, Overloaded.code, _, True, *_]:
            return bool(kind == ERROR)
    return False


def is_quorum_get(request: Sequence[Any]) -> bool:
    """Return whether an unchecked request is a get that names a level above ``one``. It queues as a write does."""
    return request[0] == GET and len(request) > _GET_LEVEL_AT and request[_GET_LEVEL_AT] in _ABOVE_ONE


def is_removal(request: Sequence[Any]) -> bool:
    """Return whether an unchecked request deletes keys. Giving it up would leave stale data in the cache."""
    kind = request[0]
    return kind == DELETE or (kind == WRITE_MANY and field_of(request, "values") is None)
