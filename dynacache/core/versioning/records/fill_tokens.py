"""Fill tokens: a miss returns one, and the client passes it back with the value that it loaded.

::

    format 1 B | fingerprint of the key 8 B | hybrid time of the miss 8 B | packed clock

A fill supersedes exactly what the clock covers, and is dated at the miss. The loaded value may not reflect a later set,
delete or invalidation, so it must lose to all of them. Like a context, a token is refused for any other key.
"""

from typing import Final

import attrs

from dynacache.common.versioning.fill_times import HEAD, TIME
from dynacache.core.versioning.records.context import CONTEXT_LIMIT_BYTES, Context, make_context, parse_context
from dynacache.errors import InvalidContext

FILL_TOKEN_VERSION: Final = 0x81
"""The first byte of a token. No context starts with it."""

PROBE_TIME: Final = 0
"""A fill with this date is always refused. Its reply says when the key last changed."""

FILL_TOKEN_LIMIT_BYTES: Final = CONTEXT_LIMIT_BYTES + TIME.size


@attrs.frozen
class FillToken:
    """The time of a miss, and the context that it saw."""

    time: int
    context: Context


def make_fill_token(record: bytes | None, fingerprint: int, time: int) -> bytes:
    """Return the token of a miss at hybrid ``time``. ``record`` is None or has no visible value."""
    entries = make_context(record, fingerprint)[HEAD.size :]
    return HEAD.pack(FILL_TOKEN_VERSION, fingerprint) + TIME.pack(time) + entries


def parse_fill_token(token: object, fingerprint: int) -> FillToken:
    """Parse a token. Raises InvalidContext if it is malformed or belongs to another key."""
    if not isinstance(token, bytes) or not HEAD.size + TIME.size <= len(token) <= FILL_TOKEN_LIMIT_BYTES:
        shown = f"{len(token)} bytes" if isinstance(token, bytes) else type(token).__name__
        raise InvalidContext(f"fill: got {shown}, expected a fill token returned by a miss")
    if token[0] != FILL_TOKEN_VERSION:
        raise InvalidContext(f"fill: got a token of format {token[0]}, expected format {FILL_TOKEN_VERSION}")
    head = token[1 : HEAD.size]
    if head != fingerprint.to_bytes(8, "big"):
        raise InvalidContext("fill: the token was issued for another key")
    end = HEAD.size + TIME.size
    (time,) = TIME.unpack_from(token, HEAD.size)
    context = parse_context(b"\x01" + head + token[end:], fingerprint)
    return FillToken(time, context)
