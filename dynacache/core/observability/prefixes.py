"""Groups keys by their prefix, for reports of misses and of memory.

A key's prefix is what stands before its first delimiter. The default key of a cached function, such as
``shop.page(7)``, has the prefix ``shop.page(``, also behind a scope such as Django's ``:1:``.

By default, Django begins every key with ``:1:``, so the first delimiter after that counts. Its sessions, pages and
template fragments have no delimiter of their own, and are known by their names.
"""

import re
from typing import Final

PREFIX_LIMIT_BYTES: Final = 64
"""A longer prefix is cut, and so shares its row with others that begin alike."""
FUNCTION_LIMIT_BYTES: Final = 256
"""A function's name must end within this many bytes of its key."""

_OPENING: Final = ord("(")
_DOT: Final = ord(".")
_COLON: Final = ord(":")
_FUNCTION: Final = re.compile(rb"(?:^|:)([\w\x80-\xff-]+(?:\.[\w<>\x80-\xff-]+)+\()")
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
    if key and key[0] == _COLON and (scope := _DJANGO_SCOPE.match(key)):
        prefix, found, _ = key[scope.end() :].partition(delimiter)
        prefix = scope[0] + prefix
    else:
        prefix, found, _ = key.partition(delimiter)
    return prefix[:PREFIX_LIMIT_BYTES] if found else b""


def is_function(prefix: bytes) -> bool:
    """Return whether a prefix is that of a cached function."""
    return _FUNCTION.fullmatch(prefix) is not None
