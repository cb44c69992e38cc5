"""Groups keys by their prefix, for reports of misses and of memory.

A key's prefix is what stands before its first delimiter. The default key of a cached function, such as
``shop.page(7)``, has the prefix ``shop.page(``, also behind a scope such as Django's ``:1:``. A key without a
delimiter that ends with a number or a UUID, as in ``celery-task-meta-UUID``, has what stands before that.

By default, Django begins every key with ``:1:``, so the first delimiter after that counts. Its sessions, pages and
template fragments have no delimiter of their own, and are known by their names.
"""

import re
from typing import Final

PREFIX_LIMIT_BYTES: Final = 64
"""A longer prefix is cut, and so shares its row with others that begin alike."""
FUNCTION_LIMIT_BYTES: Final = 256
"""A function's name must end within this many bytes of its key."""

_WITH_ID_LIMIT_BYTES: Final = 160
"""Longer keys are not searched for an id, which would take too long."""
_OPENING: Final = ord("(")
_DOT: Final = ord(".")
_COLON: Final = ord(":")
_FUNCTION: Final = re.compile(rb"(?:^|:)([\w\x80-\xff-]+(?:\.[\w<>\x80-\xff-]+)+\()")
_TRAILING_ID: Final = re.compile(rb"((?:.[^-_./]*+)+?)[-_./](?:\d[-_./\d]*+|[\dA-Fa-f]{8}[-\dA-Fa-f]{8,}+)")
_DJANGO_SCOPE: Final = re.compile(rb":\d+:")
_DJANGO_FEATURE: Final = re.compile(
    rb"[^:]*:\d+:(?:django\.contrib\.sessions|views\.decorators\.cache|template\.cache)"
)


def prefix_of_key(key: bytes, delimiter: bytes) -> bytes:
    """Return the prefix of an application's key, which is empty if it has none."""
    if _OPENING in key and (function := _FUNCTION.search(key, 0, min(key.index(_OPENING) + 1, FUNCTION_LIMIT_BYTES))):
        return function[1]
    if _DOT in key and (feature := _DJANGO_FEATURE.match(key, 0, PREFIX_LIMIT_BYTES)):
        return feature[0]
    head = b""
    if key and key[0] == _COLON and (scope := _DJANGO_SCOPE.match(key)):
        head = scope[0]
        key = key[scope.end() :]
    prefix, found, _ = key.partition(delimiter)
    if found:
        return (head + prefix)[:PREFIX_LIMIT_BYTES]
    if len(key) <= _WITH_ID_LIMIT_BYTES and (named := _TRAILING_ID.fullmatch(key)):
        return (head + named[1])[:PREFIX_LIMIT_BYTES]
    return b""


def is_function(prefix: bytes) -> bool:
    """Return whether a prefix is that of a cached function."""
    return _FUNCTION.fullmatch(prefix) is not None
