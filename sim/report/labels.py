"""Short, printable names for keys and values. No application code runs to decode a value."""

from collections.abc import Callable
from typing import Final, NamedTuple

from dynacache.common.encoding.values import decode_value
from dynacache.common.namespaces.names import split
from dynacache.common.wire import marker_names
from dynacache.common.wire.messages import PAYLOAD_FLAGS
from dynacache.errors import DynacacheError

from ..faults.wording import counted

TEXT_LIMIT: Final = 60
"""The most characters of a value."""
_KEY_LIMIT: Final = 120
_DECODED_LIMIT_BYTES: Final = 64 * 1024
_SCOPES: Final = {marker_names.TAG: "tag", marker_names.PATTERN: "pattern"}

ValueNamer = Callable[[int, bytes], str]
"""Names a value by its payload flags and payload."""


class Marker(NamedTuple):
    """What an invalidation changes in place of a key."""

    scope: int
    namespace: bytes
    argument: bytes


Subject = bytes | Marker
"""What a call, a message or a change is about. A key is qualified, and has no layout."""


def printable(text: str, limit: int = 200) -> str:
    """Escape control characters, and truncate a long text."""
    escaped = "".join(each if each.isprintable() else repr(each)[1:-1] for each in text[: limit + 1])
    return escaped if len(escaped) <= limit else escaped[: limit - 3] + "..."


def short(value: object) -> str:
    """Format a value, truncating a long one."""
    return printable(repr(value), TEXT_LIMIT)


def name_of(subject: Subject, quote: str = "") -> str:
    """Name a key or a marker, with its namespace."""
    if isinstance(subject, Marker):
        namespace = subject.namespace.decode("ascii", "replace")
        name = f"{_SCOPES[subject.scope]} {quote}{_text(subject.argument)}{quote}" if subject.argument else "all keys"
    else:
        try:
            namespace, key = split(subject)
        except DynacacheError:
            namespace, key = "", subject
        name = f"{quote}{_text(key)}{quote}"
    return f"{name} in {printable(namespace)}" if namespace else name


def name_value(flags: int, payload: bytes) -> str:
    """Show an application's value, or else its size, as for a pickle."""
    if len(payload) <= _DECODED_LIMIT_BYTES:
        try:
            return short(decode_value(flags & PAYLOAD_FLAGS, payload))
        except DynacacheError:
            pass
    return f"<{counted(len(payload), 'byte')}>"


def _text(key: bytes) -> str:
    return printable(key.replace(b"\\", b"\\\\").decode("utf-8", "backslashreplace"), _KEY_LIMIT)
