"""Declares, builds and reads messages by the names of their fields.

A row is a ``NamedTuple`` with the fields that follow a message's kind, in wire order. The rows are in ``wire.peers``,
``wire.replies`` and ``wire.control``. Positions, the checks on arrival and the protocol reference follow from them.

Fields are append-only. A sender may omit trailing fields that have a default, and a receiver ignores unknown ones.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Annotated, Any, Final, NamedTuple, ParamSpec, TypeVar, get_args

import attrs

_T = TypeVar("_T")
_Fields = TypeVar("_Fields", bound=NamedTuple)
_Given = ParamSpec("_Given")

ABSENT: Final[Any] = object()
"""The default of a field whose absence must not be confused with any value, not even nil."""

_CHECKED: Final = "checked"
Checked = Annotated[_T, _CHECKED]
"""Marks a field whose presence and outermost type are checked on arrival. The handler validates all others."""


@attrs.frozen
class Since:
    """Gives the first protocol version of a field that is newer than its message."""

    version: int


@attrs.frozen
class Field:
    """One field of a row."""

    at: int
    """Its position in a message."""
    type: Any
    default: Any
    """``...`` marks a required field."""
    since: int
    is_checked: bool


@attrs.frozen
class Row:
    """What a class declares about one form of a message."""

    kind: int
    declaration: type[Any]
    since: int
    fields: Mapping[str, Field]


_ROWS: Final[dict[object, Row]] = {}


class Table(dict[int, list[Row]]):
    """Rows by kind. A reply whose fields depend on its request has several, of which the first is the usual one."""

    def row(self, kind: int, *, since: int = 1) -> Callable[[type[_Fields]], type[_Fields]]:
        """Return a decorator that adds a class as a row. ``since`` is the message's first protocol version."""

        def add(declaration: type[_Fields]) -> type[_Fields]:
            fields = {name: _field(declaration, name, since) for name in declaration._fields}
            _ROWS[declaration] = Row(kind, declaration, since, fields)
            self.setdefault(kind, []).append(_ROWS[declaration])
            return declaration

        return add


def _field(declaration: type[NamedTuple], name: str, since: int) -> Field:
    annotation = declaration.__annotations__[name]
    declared_type, *marks = get_args(annotation) if hasattr(annotation, "__metadata__") else [annotation]
    return Field(
        at=1 + declaration._fields.index(name),
        type=declared_type,
        default=declaration._field_defaults.get(name, ...),
        since=next((mark.version for mark in marks if isinstance(mark, Since)), since),
        is_checked=_CHECKED in marks,
    )


def position(declaration: type[NamedTuple], name: str) -> int:
    """Return the position of a field in a message."""
    return _ROWS[declaration].fields[name].at


def build(
    declaration: Callable[_Given, tuple[Any, ...]], /, *leading: _Given.args, **given: _Given.kwargs
) -> tuple[Any, ...]:
    """Return a message that ends at the last given field, even if that has its default value."""
    row = _ROWS[declaration]
    values = declaration(*leading, **given)
    count = max([row.fields[name].at for name in given], default=len(leading))
    return (row.kind, *values[:count])


def unpack(declaration: type[_Fields], message: Sequence[Any]) -> _Fields:
    """Return the fields of a message, without checking their types. Raises TypeError if a required one is missing."""
    return declaration(*message[1 : 1 + len(declaration._fields)])


def with_field(declaration: type[NamedTuple], message: Sequence[Any], name: str, value: object) -> tuple[Any, ...]:
    """Return a message in which one field is replaced, or appended after the defaults of those before it."""
    at = position(declaration, name)
    return (message[0], *unpack(declaration, message)[: at - 1], value, *message[at + 1 :])
