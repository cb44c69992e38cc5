"""The layouts of the protocol's messages, from their rows in ``dynacache.common.wire``."""

import inspect
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from types import NoneType, UnionType
from typing import Any, get_args, get_origin

from docs.generators.text import field_docs, markdown, table
from dynacache.common.wire import control, metadata, replies, requests
from dynacache.common.wire.messages import HELLO, PROOF, STAMP, WELCOME
from dynacache.common.wire.requests import Retry
from dynacache.common.wire.rows import ABSENT, Row, Table
from tests.architecture_rules import KIND_NAMES

_BASIC_REQUESTS = {"GET", "SET", "DELETE", "TOUCH", "INCREMENT", "CALL", "PING"}
_INTERNAL_REQUESTS = {"TRANSACT", "SCRIPT", "RESTORE", "TRACK"}
_REPEATS = {Retry.ALWAYS: "Yes", Retry.WITH_ID: "With an id", Retry.NEVER: "No"}
_WIRE_TYPES = {
    Sequence: "array",
    list: "array",
    Mapping: "map",
    dict: "map",
    bytes: "bin",
    NoneType: "nil",
    object: "any",
    Any: "any",
}


def wire_type(annotation: Any) -> str:
    """Return the msgpack type of a field."""
    origin = get_origin(annotation) or annotation
    if origin is UnionType:
        return " or ".join(map(wire_type, get_args(annotation)))
    name = _WIRE_TYPES.get(origin, origin.__name__)
    elements = get_args(annotation)
    if elements and all(each in (str, bytes, int) for each in elements):
        return f"{name} of {' to '.join(map(wire_type, elements))}"
    return name


def notation(value: Any) -> str:
    """Format a msgpack value as JSON does, but with ``nil``, and with bytes as ``b"text"`` or ``<hexadecimal>``."""
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(notation, value))}]"
    if isinstance(value, bytes):
        is_text = value.isascii() and value.decode().isprintable()
        return f"b{json.dumps(value.decode())}" if is_text else f"<{value.hex()}>"
    return "nil" if value is None else json.dumps(value, ensure_ascii=False)


def with_default(name: str, default: Any) -> str:
    """Format the name of a field with its default, which is ``...`` if the field is required."""
    if default is ...:
        return name
    return f"{name}?" if default is ABSENT else f"{name}={notation(default)}"


def layout(row: Row) -> str:
    """Format a message's kind and fields."""
    fields = ", ".join(with_default(name, field.default) for name, field in row.fields.items())
    return f"`[{row.kind}, {fields}]`"


def message_table(rows_by_kind: Table, kinds: Sequence[int] = ()) -> Iterator[str]:
    """Yield a table of some kinds of message, or of all."""
    cells = []
    for kind in kinds or rows_by_kind:
        for row in rows_by_kind[kind]:
            lines = markdown(row.declaration.__doc__)
            if row.since > 1:
                lines[0] += f" From version {row.since}."
            for name, text in field_docs(row.declaration).items():
                field = row.fields[name]
                since = f", version {field.since}" if field.since > row.since else ""
                if text:
                    lines.append(f"`{name}` ({wire_type(field.type)}{since}): {text}")
            cells.append([f"`{KIND_NAMES[kind]}`", layout(row), "<br>".join(lines)])
    yield from table(["Name", "Message", "Meaning"], cells)


def request_table(*, basic: bool) -> Iterator[str]:
    """Yield the basic requests or the others, each with the comment above its row in ``wire.requests``."""
    commented = re.findall(r"((?:^ +#.*\n)*) +RequestType\(\s*kinds\.(\w+)", inspect.getsource(requests), re.MULTILINE)
    comments = {name: " ".join(markdown(comment.replace("#", ""))) for comment, name in commented}
    rows = []
    for row in requests.REQUESTS.values():
        name = row.name.upper()
        last_required = max((row.at[field] for field, default in row.fields.items() if default is ...), default=0)
        fields = ", ".join(
            with_default(field, default) if row.at[field] > last_required else field
            for field, default in row.fields.items()
        )
        if (name in _BASIC_REQUESTS) == basic and name not in _INTERNAL_REQUESTS:
            rows.append([f"`{name}`", f"`[{row.kind}, rid, {fields}]`", _REPEATS[row.retry], comments[name]])
    yield from table(["Name", "Message", "Repeatable", "Meaning"], rows)


def metadata_table() -> Iterator[str]:
    """Yield the fields of a reply's metadata."""
    documented = field_docs(metadata).items()
    rows = [[f"`{getattr(metadata, name)}`", text] for name, text in documented if name.startswith("META_")]
    yield from table(["Key", "Meaning"], rows)


LISTS = {
    "handshake": partial(message_table, control.CONTROL, [HELLO, WELCOME, PROOF]),
    "stamp": partial(message_table, control.CONTROL, [STAMP]),
    "basic_requests": partial(request_table, basic=True),
    "other_requests": partial(request_table, basic=False),
    "replies": partial(message_table, replies.REPLIES),
    "metadata": metadata_table,
}
