"""Building blocks of commands that take several steps."""

from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar

from dynacache.gateway.resp import native
from dynacache.gateway.resp.arguments import at_least, counted_keys, double, integer, one_of, syntax_error
from dynacache.gateway.resp.client import Caller
from dynacache.gateway.resp.native import Entry
from dynacache.gateway.resp.plans import Ask, Cost, Plan, Script
from dynacache.gateway.resp.replies import CommandError, reply_too_large
from dynacache.wire.messages import PAYLOAD_RAW

T = TypeVar("T")

SEVERAL_KEYS: Final = "Atomic if its keys [share a partition](../guides/redis.md#transactions)."
POLLED: Final = "Sees a push through another node within 50 ms."

_DRAW_LIMIT_COUNT: Final = 100_000


def overwrite(client: Caller, key: bytes, entry: Entry, payload: bytes, payload_flags: int = PAYLOAD_RAW) -> Ask:
    """Replace the value that a read has found, keeping its TTL and tags."""
    ttl_ms = entry.ttl_ms(client.now_ms())
    return Ask([native.put(key, payload, ttl_ms, payload_flags=payload_flags, tags=entry.tags)], native.result)


def string_cost(client: Caller, length: int) -> Cost:
    """Announce a string that is about to be built. Refuses one that could not be stored."""
    if length > client.value_limit_bytes:
        raise CommandError(f"ERR string exceeds maximum allowed size ({client.value_limit_bytes} bytes)")
    return Cost(length)


def hand_over(add: Ask, put_back: Ask) -> Script[None]:
    """Add what was taken from another key. If that fails, put it back: a duplicate is better than a loss."""
    try:
        yield add
    except CommandError as error:
        try:
            yield put_back
        except CommandError:
            raise CommandError(f"UNCERTAIN the element was removed, but may not have been added: {error}") from None
        error.is_undone = True
        raise


def random_count(text: bytes) -> int:
    """Parse the count of a random draw. A negative one allows repetitions."""
    count = integer(text)
    if count < -_DRAW_LIMIT_COUNT:
        raise CommandError(f"ERR value is out of range, must be at least -{_DRAW_LIMIT_COUNT}")
    return count


def drawn(
    client: Caller, everything: Ask, count: int, size: Callable[[Any], int], shown: Callable[[list[Any]], Any]
) -> Plan:
    """Draw distinct items from the result of a read, or with a negative count any."""

    def repeating() -> Script[Any]:
        items = yield everything
        yield Cost(16 * -count if items else 0, -count)
        chosen = client.random.choices(items, k=-count) if items else []
        yield reply_cost(client, sum(map(size, chosen)))
        return shown(chosen)

    if count < 0:
        return repeating()
    return everything.then(lambda items: shown(client.random.sample(items, min(count, len(items)))))


def reply_cost(client: Caller, size_bytes: int) -> Cost:
    """Announce a reply that is larger than what was read for it. Refuses one beyond the limit."""
    if size_bytes > client.reply_limit_bytes:
        raise reply_too_large(client.reply_limit_bytes)
    return Cost(size_bytes)


def timeout_ms_of(text: bytes) -> float:
    """Parse the timeout of a blocking command. 0 means none."""
    seconds = double(text, "ERR timeout is not a float or out of range")
    if seconds < 0:
        raise CommandError("ERR timeout is negative")
    return seconds * 1000 or float("inf")


def multiple_pop(
    arguments: Sequence[bytes], ends: Sequence[bytes], blocks: bool
) -> tuple[Sequence[bytes], str, int, float]:
    """Parse ``[timeout] numkeys key [key ...] end [COUNT count]`` into keys, end, count and timeout."""
    keys, rest = counted_keys(arguments[blocks:])
    if len(rest) not in (1, 3):
        raise syntax_error()
    end, count = one_of(rest[0], *ends).decode().lower(), 1
    if len(rest) == 3:
        one_of(rest[1], b"COUNT")
        count = at_least(1, rest[2], "ERR count should be greater than 0")
    return keys, end, count, timeout_ms_of(arguments[0]) if blocks else 0
