"""Building blocks of commands that take several steps."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from dynacache.common.wire.limits import Limit, TooLarge, value_remedy
from dynacache.common.wire.messages import FLAG_KEEP_TTL, FLAG_NO_PAYLOAD, GET, PAYLOAD_RAW, PAYLOAD_SLIDING, VALUE
from dynacache.common.wire.requests import build
from dynacache.core.redis import native
from dynacache.core.redis.arguments import at_least, counted_keys, one_of, syntax_error, timeout_ms_of
from dynacache.core.redis.client import Caller
from dynacache.core.redis.native import Entry
from dynacache.core.redis.plans import Ask, Cost
from dynacache.core.redis.replies import reply_too_large
from dynacache.core.runtime.costs import REWRITTEN_VALUE_COPIES

# Notes for the manual's table of commands.
SEVERAL_KEYS: Final = "Atomic if its keys [share a partition](../guides/redis.md#transactions)."
MOVES: Final = "See [Moves](../guides/redis.md#moves)."
POLLED: Final = "Sees a push through another node within 50 ms."


def exists(key: bytes) -> Ask:
    """Read whether a key of any type exists."""
    return Ask([build(GET, key=key, flags=FLAG_NO_PAYLOAD)], lambda reply: reply[0] == VALUE)


def overwrite(client: Caller, key: bytes, entry: Entry, payload: bytes, *, payload_flags: int = PAYLOAD_RAW) -> Ask:
    """Replace the value that a read has found, keeping its tags and its TTL, sliding or not."""
    if entry.found and not entry.type_code:
        request = native.put(key, payload, flags=FLAG_KEEP_TTL, payload_flags=payload_flags, tags=entry.tags)
    else:  # only a value can pass on its TTL by itself
        ttl_ms = entry.ttl_ms(client.ttl_until)
        payload_flags |= PAYLOAD_SLIDING if entry.sliding_ms else 0
        request = native.put(key, payload, ttl_ms=ttl_ms, payload_flags=payload_flags, tags=entry.tags)
    return native.send(request)


def string_cost(client: Caller, key: bytes, length: int, *, copies: int = REWRITTEN_VALUE_COPIES) -> Cost:
    """Return the cost of building a qualified key's string. Raises CommandError if it would be too long to store."""
    if length > client.value_limit_bytes:
        limit_bytes = client.value_limit_bytes
        text = f"string exceeds maximum allowed size ({limit_bytes} bytes); {value_remedy(limit_bytes)}"
        raise client.refuse(TooLarge(text, Limit.VALUE_TOO_LARGE, key))
    return Cost(size_bytes=length, built_bytes=copies * length)


def check_reply_size(client: Caller, size_bytes: int) -> None:
    """Raise CommandError if a reply would exceed the limit."""
    if size_bytes > client.reply_limit_bytes:
        raise reply_too_large(client.reply_limit_bytes)


def reply_cost(client: Caller, size_bytes: int) -> Cost:
    """Return the cost of a reply that is larger than the data read for it. Raises CommandError beyond the limit."""
    check_reply_size(client, size_bytes)
    return Cost(size_bytes=size_bytes)


def string_length(value: bytes | None) -> int:
    """Return the length of a value, or 0 if it is missing."""
    return 0 if value is None else len(value)


class MultiPop(NamedTuple):
    """The arguments of a pop from the first of several keys that is not empty."""

    keys: Sequence[bytes]
    end: str
    """``left`` or ``right`` for a list, ``min`` or ``max`` for a sorted set."""
    limit: int
    """The most elements to pop."""
    timeout_ms: float


def parse_multi_pop(arguments: Sequence[bytes], *, ends: Sequence[bytes], blocks: bool) -> MultiPop:
    """Parse ``[timeout] numkeys key [key ...] end [COUNT count]``. Only a blocking command has the timeout."""
    timeout = None
    if blocks:
        timeout, *arguments = arguments
    keys, rest = counted_keys(arguments)
    if len(rest) not in (1, 3):
        raise syntax_error()
    end_word, *count_option = rest
    end = one_of(end_word, *ends).decode().lower()
    limit = 1
    if count_option:
        keyword, count = count_option
        one_of(keyword, b"COUNT")
        limit = at_least(1, count, "ERR count should be greater than 0")
    timeout_ms = 0 if timeout is None else timeout_ms_of(timeout)
    return MultiPop(keys, end, limit, timeout_ms)
