"""Checks a peer's message before it is handled, against the fields that its row in ``wire.peers`` marks as checked."""

from collections.abc import Mapping, Sequence
from types import UnionType
from typing import Any, Final, get_args, get_origin

from dynacache.common.wire import messages as kinds
from dynacache.common.wire.peers import PEERS
from dynacache.common.wire.rows import Row
from dynacache.errors import DynacacheError


def _outermost(annotation: Any) -> Any:
    """Return the class or classes of a decoded field with this annotation."""
    origin = get_origin(annotation) or annotation
    if origin is UnionType:
        return tuple(map(_outermost, reversed(get_args(annotation))))  # nil is the usual value, so it comes first
    return {Sequence: list, Mapping: dict, Any: object}.get(origin, origin)


def shape_of(row: Row) -> tuple[int, tuple[Any, ...]]:
    """Return how many fields must follow the kind, and the classes of the leading ones."""
    fields = row.fields.values()
    required = max((field.at for field in fields if field.is_checked and field.default is ...), default=0)
    types = [_outermost(field.type) if field.is_checked else object for field in fields]
    while types and types[-1] is object:
        types.pop()
    return required, tuple(types)


_SHAPES: Final = {kind: shape_of(rows[0]) for kind, rows in PEERS.items()}
_CHECKED_IN_FULL: Final = frozenset({kinds.WRITE, kinds.READ, kinds.FORWARD})
"""The handlers of other kinds find a wrong nested field only by failing to unpack it."""


def is_malformed(kind: Any, error: Exception) -> bool:
    """Return whether an error in handling a peer's message is taken for a fault of the message, not for a bug."""
    unpacking = (LookupError, TypeError, ValueError, ArithmeticError, AttributeError)
    return isinstance(error, DynacacheError) or (kind not in _CHECKED_IN_FULL and isinstance(error, unpacking))


def has_shape(message: Any) -> bool:
    """Return whether a peer's message has the fields of its kind, which must be a known one."""
    required, types = _SHAPES[message[0]]
    return len(message) > required and all(map(isinstance, message[1:], types))


def are_messages(items: list[Any]) -> bool:
    """Return whether the requests or replies inside a message each begin with a kind and a request id."""
    for item in items:
        if type(item) is not list or len(item) < 2 or type(item[0]) is not int or type(item[1]) is not int:
            return False
    return True
