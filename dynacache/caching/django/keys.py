"""Names keys, tags and patterns as a Django backend's key function does."""

import hashlib
import re
from collections.abc import Callable
from typing import Final

from dynacache.common.encoding.values import Key
from dynacache.common.wire.messages import USER_KEY_LIMIT_BYTES
from dynacache.errors import InvalidRequest

_GLOB_SYNTAX: Final = re.compile(r"[*?\[\\]")


def fitted(key: str) -> bytes:
    """Return the cache key. Django allows any length, so the end of a long one is replaced by a digest."""
    name = key.encode(errors="surrogatepass")
    if len(name) < USER_KEY_LIMIT_BYTES:
        return name
    return name[: USER_KEY_LIMIT_BYTES - 64] + hashlib.sha256(name).hexdigest().encode()


def scoped(make_key: Callable[[str], str], name: object) -> Key:
    """Return a key or tag as a backend's ``make_key`` names it. Raises InvalidRequest."""
    if not isinstance(name, (str, bytes)) or not name:
        raise InvalidRequest(f"got {name!r:.80} as a key or tag, expected str or bytes that is not empty")
    text = make_key(name.decode(errors="surrogateescape") if isinstance(name, bytes) else name)
    if type(text) is str and text.isascii() and len(text) < USER_KEY_LIMIT_BYTES:
        return text
    key = fitted(text)
    try:
        return key.decode()
    except UnicodeDecodeError:
        return key


def scoped_pattern(make_key: Callable[[str], str], pattern: str) -> str:
    """Return a glob as ``make_key`` names it. Whatever that adds, such as a tenant's name, matches only itself.

    A wildcard belongs to the pattern if it disappears from the key when the pattern has a letter in its place.
    """
    key = make_key(pattern)
    with_letters = make_key(_GLOB_SYNTAX.sub("x", pattern))
    keeps_wildcards = len(key) == len(with_letters)

    def escape_if_added(found: re.Match[str]) -> str:
        is_from_pattern = keeps_wildcards and with_letters[found.start()] != found[0]
        return found[0] if is_from_pattern else "\\" + found[0]

    return _GLOB_SYNTAX.sub(escape_if_added, key)
