"""Checks and encodes the tags, patterns and fill tokens used for invalidation."""

import hashlib
import re
from collections.abc import Iterable
from typing import Any

from dynacache.common.encoding.values import Key, listed
from dynacache.common.wire.patterns import PATTERN_LIMIT_BYTES
from dynacache.errors import InvalidRequest
from dynacache.types import TAG_LIMIT_BYTES, TAGS_LIMIT


def shortened(name: Key, limit_bytes: int = TAG_LIMIT_BYTES) -> Key:
    """Return a tag or key whose end is replaced by a digest if it is too long.

    One that already looks shortened gets a digest too, so that no text can be chosen to stand for another.
    """
    given: object = name  # its user checks the type
    if not isinstance(given, (str, bytes)) or 4 * len(name) < limit_bytes:
        return name
    encoded = name.encode(errors="surrogatepass") if isinstance(name, str) else name
    size = len(encoded)
    if size < limit_bytes or (size == limit_bytes and not re.fullmatch(b"#[0-9a-f]{64}", encoded[-65:])):
        return name
    start = encoded[: limit_bytes - 65].decode(errors="ignore").encode().ljust(limit_bytes - 65, b"#")
    return f"{start.decode()}#{hashlib.sha256(encoded).hexdigest()}"


def shortened_once(name: Key, limit_bytes: int) -> Key:
    """Like `shortened`, for a name that may be its result, such as the key of a cached function."""
    encoded: object = name.encode(errors="surrogatepass") if isinstance(name, str) else name
    return shortened(name, limit_bytes) if isinstance(encoded, bytes) and len(encoded) > limit_bytes else name


def tag_bytes(tag: object) -> bytes:
    """Return the bytes of a tag, which is str or bytes of 1 to 128 bytes. Raises InvalidRequest."""
    return _encoded("tag", tag, TAG_LIMIT_BYTES)


def pattern_bytes(pattern: object) -> bytes:
    """Return the bytes of a glob pattern. Raises InvalidRequest."""
    return _encoded("pattern", pattern, PATTERN_LIMIT_BYTES)


def tags_field(tags: Iterable[Key]) -> list[bytes] | None:
    """Return the wire form of a value's tags, or None if there are none. Raises InvalidRequest."""
    if tags == ():
        return None
    encoded = sorted({tag_bytes(tag) for tag in listed("tags", tags)})
    if len(encoded) > TAGS_LIMIT:
        raise InvalidRequest(f"tags: got {len(encoded)}, expected at most {TAGS_LIMIT}")
    return encoded or None


def appendix(tags: Iterable[Key], fill: object, *, conditional: bool) -> list[Any]:
    """Return the optional last fields of a SET: operation id, tags and fill token."""
    encoded = tags_field(tags)
    if fill is not None and conditional:
        raise InvalidRequest("fill: got a condition, previous=True or keep_ttl=True as well, expected none of them")
    if not isinstance(fill, bytes | None):
        raise InvalidRequest(f"fill: got {type(fill).__name__}, expected the token of a miss")
    if encoded is None and fill is None:
        return []
    return [*([None] if conditional else []), encoded, *([] if fill is None else [fill])]


def _encoded(name: str, given: object, limit_bytes: int) -> bytes:
    encoded: object = given
    try:
        if isinstance(given, str):
            encoded = given.encode()
    except UnicodeEncodeError as error:
        raise InvalidRequest(f"{name}: text must be valid Unicode, got {ascii(given)[:80]}") from error
    if not isinstance(encoded, bytes):
        raise InvalidRequest(f"{name}: got {type(given).__name__}, expected str or bytes")
    if not 0 < len(encoded) <= limit_bytes:
        raise InvalidRequest(f"{name}: got {len(encoded)} bytes, expected 1 to {limit_bytes}")
    return encoded
