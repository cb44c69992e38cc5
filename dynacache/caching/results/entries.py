"""What a load records about a stored result, and the key of a result that has another shape.

The records are tags, so the value itself stays readable by a plain ``get`` and by earlier clients:

- ``dynacache:shape:<digest>`` identifies the classes and fields of the loader's return annotation. A cached
  function in ``__main__`` adds ``@`` and the digest of its code, and a closure that of the data it has captured.
  A key template adds ``@#`` and the digest of its literal text, because two templates can give one key:
  ``"user:{name}"`` for the name ``7:posts``, and ``"user:{name}:posts"`` for ``7``.
- ``dynacache:fresh:<ms>+<ms>`` says how long after its timestamp the result is fresh, and how much longer it is kept.

During a deploy, two releases of an application may want different shapes under one key. The one that comes second uses
a *variant key*, named after its own shape and the version of the first one's entry. It reads that entry before each use
of the variant, so anything that removes or replaces the entry also puts the variant out of reach. It takes over the
first key when that entry is ten minutes old or due for a refresh.
"""

import functools
import hashlib
import re
from collections.abc import Sequence
from typing import Final

from dynacache.client.tags import shortened
from dynacache.common.encoding.values import Key
from dynacache.common.wire.messages import USER_KEY_LIMIT_BYTES

PENDING: Final = b"write-behind:"
"""How the tag of a value from a write-behind queue begins. It is newer than the database's, so it is not refreshed."""
SHAPE: Final = b"dynacache:shape:"
TEMPLATE: Final = b"@#"
VARIANT_LIFETIME_S: Final = 600.0
"""An entry of another shape is replaced once it is this old, so variant keys disappear after a deploy."""

_FRESHNESS: Final = re.compile(rb"dynacache:fresh:(\d+)\+(\d+)")


def freshness_tag(fresh_s: float, grace_s: float) -> bytes:
    """Return the tag of a result that is kept for ``grace_s`` after it stops being fresh."""
    return b"dynacache:fresh:%d+%d" % (1000 * fresh_s, 1000 * grace_s)


def recorded_freshness(tags: Sequence[bytes]) -> tuple[float, float] | None:
    """Return the arguments of the `freshness_tag` among an entry's tags, if there is one."""
    for tag in tags:
        if tag.startswith(b"dynacache:fresh:"):
            return _parsed_freshness(tag)
    return None


@functools.lru_cache(maxsize=1024)
def _parsed_freshness(tag: bytes) -> tuple[float, float] | None:
    match = _FRESHNESS.fullmatch(tag)
    return (int(match[1]) / 1000, int(match[2]) / 1000) if match else None


def variant_key(key: Key, shape: bytes, version: bytes, written_ms: int) -> Key:
    """Return the key for results of one shape, for as long as ``key`` holds this version of another."""
    suffix = "#" + hashlib.sha256(b"%b %d %b" % (shape, written_ms, version)).hexdigest()[:32]
    return shortened(key + suffix if isinstance(key, str) else key + suffix.encode(), USER_KEY_LIMIT_BYTES)
