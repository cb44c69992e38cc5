"""The limits that a node reports to operators, because libraries hide their errors (``node.admin.refusals``)."""

import enum
import re
from typing import Final

from dynacache.common.namespaces.names import namespace_of, prefix_length, user_key
from dynacache.common.wire.messages import USER_KEY_LIMIT_BYTES, VALUE_LIMIT_BYTES
from dynacache.errors import InvalidRequest

NEARLY_FULL_SHARE: Final = 0.8
"""A collection is reported while it takes more than this share of its size limit."""
STRONG_VALUE_LIMIT_BYTES: Final = 64 * 1024
"""The largest value in a strong namespace. Every change sends the whole value to every acceptor."""

STRONG_VALUE_REMEDY: Final = "store it in a namespace that is not strong"
KEY_REMEDY: Final = "use a shorter one, such as its hash"
ARGUMENTS_REMEDY: Final = "send fewer keys, members or commands at once"
BODY_REMEDY: Final = "send less at once, or raise http.body_limit_bytes"
_ABOVE_LIMIT: Final = re.compile(r"would take \d+ bytes, expected at most")


class Limit(enum.StrEnum):
    """What a request has met. The values appear in reports."""

    CROSS_PARTITION = "cross_partition"
    """A script or transaction was refused for its keys."""
    COLLECTION_NEARLY_FULL = "collection_nearly_full"
    """A write has left a collection above `NEARLY_FULL_SHARE`."""
    COLLECTION_FULL = "collection_full"
    """A write was refused for the size of its collection."""
    SCRIPT_TOO_LARGE = "script_too_large"
    """A script or transaction was refused for its work, time or memory."""
    VALUE_TOO_LARGE = "value_too_large"
    """A value, a message or a whole request was refused for its own size."""
    STRONG_VALUE_TOO_LARGE = "strong_value_too_large"
    """A value was refused for the lower limit of a strong namespace."""
    KEY_TOO_LONG = "key_too_long"
    """A request was refused for the length of a key or a channel's name."""
    TOO_MANY_ARGUMENTS = "too_many_arguments"
    """A Redis command or transaction was refused for the number of its arguments."""
    BODY_TOO_LARGE = "body_too_large"
    """An HTTP request was refused for the size of its body."""


class TooLarge(InvalidRequest):
    """A request is refused for a size limit. Clients get a plain `InvalidRequest`.

    It is counted when it is answered, because the attempt that raises it may be repeated.
    """

    def __init__(self, text: str, limit: Limit, key: bytes) -> None:
        """``key`` is a well-formed qualified key, or empty if the request's key is not known."""
        super().__init__(text)
        self.limit = limit
        self.key = key


def too_large(what: str, size_bytes: int, limit_bytes: int, key: bytes) -> TooLarge:
    """Return the error for something above ``limit_bytes``, the node's limit on values."""
    text = f"{what} would take {size_bytes} bytes, expected at most {limit_bytes}; {value_remedy(limit_bytes)}"
    return TooLarge(text, Limit.VALUE_TOO_LARGE, key)


def collection_full(size_bytes: int, limit_bytes: int, key: bytes) -> TooLarge:
    """Return the error for a write that would fit in an empty collection, but not in this one."""
    text = f"the collection would take {size_bytes} bytes, expected at most {limit_bytes}"
    return TooLarge(f"{text}; {collection_remedy(limit_bytes)}", Limit.COLLECTION_FULL, key)


def backlog_full(size_bytes: int, limit_bytes: int, key: bytes) -> TooLarge:
    """Return the error for a push that would fit in its list, but perhaps not where a worker moves it."""
    most_bytes = int(NEARLY_FULL_SHARE * limit_bytes)
    text = f"the database's lists and hashes would take at least {size_bytes} bytes, expected at most {most_bytes}"
    remedy = _with_more_memory("let workers catch up, or split the queues over several databases", limit_bytes)
    return TooLarge(f"{text}; {remedy}", Limit.COLLECTION_FULL, key)


def is_size_refusal(text: str) -> bool:
    """Return whether an error is that of `too_large` or `collection_full`. Only its text reaches a client."""
    return _ABOVE_LIMIT.search(text) is not None


def strong_value_too_large(size_bytes: int, key: bytes) -> TooLarge:
    """Return the error for a value above `STRONG_VALUE_LIMIT_BYTES`."""
    text = f"the value takes {size_bytes} bytes; a strong namespace allows {STRONG_VALUE_LIMIT_BYTES}"
    return TooLarge(f"{text}; {STRONG_VALUE_REMEDY}", Limit.STRONG_VALUE_TOO_LARGE, key)


def key_too_long(key: bytes) -> TooLarge:
    """Return the error for a qualified key above ``USER_KEY_LIMIT_BYTES``."""
    text = f"a key must be 1 to {USER_KEY_LIMIT_BYTES} bytes long, got {len(key) - prefix_length(key)}"
    return TooLarge(f"{text}; {KEY_REMEDY}", Limit.KEY_TOO_LONG, key)


def value_remedy(limit_bytes: int) -> str:
    """Return the advice for a value, message or request that is too large for a node with this limit."""
    return _with_more_memory("compress or split the data", limit_bytes)


def collection_remedy(limit_bytes: int) -> str:
    """Return the advice for a collection that is full on a node with this limit."""
    remedy = "remove members, split it over several keys, or limit a task queue's backlog and prefetch"
    return _with_more_memory(remedy, limit_bytes)


def _with_more_memory(remedy: str, limit_bytes: int) -> str:
    if limit_bytes >= VALUE_LIMIT_BYTES:
        return remedy
    return f"{remedy}; to allow more, raise the node's --memory or memory.value_share"


def subject_of(key: bytes) -> tuple[str | None, bytes]:
    """Return the namespace and the application's key under which a qualified key is reported. Empty is unknown."""
    return (namespace_of(key), user_key(key)) if key else (None, b"")
