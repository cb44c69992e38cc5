"""Building blocks of commands that take several rounds."""

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, TypeVar

from dynacache.gateway.resp import native
from dynacache.gateway.resp.arguments import at_least, counted_keys, double, integer, one_of, syntax_error
from dynacache.gateway.resp.client import Client
from dynacache.gateway.resp.native import Entry
from dynacache.gateway.resp.plans import Ask, Script, Sleep, gather
from dynacache.gateway.resp.replies import CommandError
from dynacache.wire.messages import PAYLOAD_RAW, VALUE_LIMIT_BYTES

T = TypeVar("T")

NOT_ATOMIC: Final = "Reads the sources, then replaces the destination. Not atomic."
OPTIMISTIC: Final = "A compare-and-set of the whole value."
POLLED: Final = "Sees a push through another node within 50 ms."

_CONFLICT_LIMIT_MS: Final = 5_000
_POLL_FIRST_S: Final = 0.002
_POLL_LONGEST_S: Final = 0.05
_POLL_BEHIND_S: Final = 1.0
"""How often a client looks that is not the first in line for any of its keys."""
_DRAW_LIMIT_COUNT: Final = 100_000


def retries(client: Client) -> Iterator[Sleep]:
    """Yield the pauses between the attempts of a compare-and-set. Raises when it has lost for too long."""
    until_ms, longest_s = client.now_ms() + _CONFLICT_LIMIT_MS, 0.001
    while client.now_ms() < until_ms:
        yield Sleep(client.shared.random.uniform(0, longest_s))
        longest_s = min(2 * longest_s, 0.05)
    raise CommandError("TRYAGAIN other clients keep changing the key")


def rewrite(
    client: Client,
    key: bytes,
    change: Callable[[Entry], Script[tuple[bytes | None, T]] | tuple[bytes | None, T]],
    payload_flags: int = PAYLOAD_RAW,
) -> Script[T]:
    """Replace a value atomically, keeping its TTL and tags. ``change`` returns a payload or None, and the reply."""
    pauses = retries(client)
    while True:
        entry: Entry = yield native.fetch(key, with_value=True)
        changed = change(entry)
        payload, reply = changed if isinstance(changed, tuple) else (yield from changed)
        if payload is None:
            return reply
        ttl_ms = entry.ttl_ms(client.now_ms())
        request = native.put(key, payload, ttl_ms, *entry.condition(), payload_flags=payload_flags, tags=entry.tags)
        if (yield Ask([request], native.result)):
            return reply
        yield next(pauses)


def check_length(length: int) -> None:
    """Refuse to build a string that could not be stored."""
    if length > VALUE_LIMIT_BYTES:
        raise CommandError(f"ERR string exceeds maximum allowed size ({VALUE_LIMIT_BYTES} bytes)")


def replace(key: bytes, operation: str, items: Sequence[Any], *, width: int = 1, **terms: Any) -> Ask:
    """Replace whatever a key holds with a collection. Without items, delete it."""
    asks = [Ask([native.delete(key)], native.result)]
    if items:
        asks.append(native.call_in_parts(key, operation, items, len, width=width, **terms))
    return gather(asks)


def hand_over(add: Ask, put_back: Ask) -> Script[None]:
    """Add what was taken from another key. If that fails, put it back: a duplicate is better than a loss."""
    try:
        yield add
    except CommandError as error:
        try:
            yield put_back
        except CommandError:
            raise CommandError(f"UNCERTAIN the element was removed, but may not have been added: {error}") from None
        raise


def random_count(text: bytes) -> int:
    """Parse the count of a random draw. A negative one allows repetitions."""
    count = integer(text)
    if count < -_DRAW_LIMIT_COUNT:
        raise CommandError(f"ERR value is out of range, must be at least -{_DRAW_LIMIT_COUNT}")
    return count


def drawn(client: Client, items: Sequence[T], count: int, size: Callable[[T], int]) -> list[T]:
    """Draw distinct items, or with a negative count any."""
    random = client.shared.random
    if count >= 0 or not items:
        return random.sample(items, min(abs(count), len(items)))
    chosen = random.choices(items, k=-count)
    if sum(map(size, chosen)) > client.shared.reply_limit_bytes:
        raise CommandError(f"ERR the reply would be larger than {client.shared.reply_limit_bytes} bytes")
    return chosen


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


def blocking(
    client: Client, keys: Sequence[bytes], timeout_ms: float, size: str, take: Callable[[int], Script[T | None]]
) -> Script[T | None]:
    """Take from the first key that has something; ``take`` is given its position. Return None after the timeout.

    Waiting polls ``size``, which is a local read. A write through this node wakes the first in line at once.
    """
    shared, pause_s = client.shared, _POLL_FIRST_S
    until_ms = client.now_ms() + (0 if client.is_executing else timeout_ms)
    try:
        while True:
            for position, key in enumerate(keys):
                if (yield native.call(key, size)) and (taken := (yield from take(position))) is not None:
                    return taken
            left_s = (until_ms - client.now_ms()) / 1000
            if left_s <= 0:
                return None
            for key in keys:
                shared.blocked.setdefault(key, {})[client] = None
            is_first = any(next(iter(shared.blocked[key])) is client for key in keys)
            yield Sleep(min(left_s, pause_s if is_first else _POLL_BEHIND_S), is_blocking=True)
            pause_s = min(2 * pause_s, _POLL_LONGEST_S)
    finally:
        for key in keys:
            if client in shared.blocked.get(key, ()):
                del shared.blocked[key][client]
                if not shared.blocked[key]:
                    del shared.blocked[key]
                shared.wake(key)
