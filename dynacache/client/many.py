"""Operations on many keys: a list of independent calls and one combined result.

They are not transactions. To see the outcome for each key, use a pipeline.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import starmap
from typing import Any, Final, TypeVar

from dynacache.client.calls import Call
from dynacache.client.options import Duration
from dynacache.client.requests import LevelName, Requests
from dynacache.client.values import Key, encode_keys, listed
from dynacache.errors import DynacacheError, InvalidRequest
from dynacache.wire.messages import PAYLOAD_RAW, VALUE

R = TypeVar("R")
Bulk = tuple[Sequence[Call[Any]], Callable[[int], R]]
"""Calls to run, and a function that then takes the wall clock in milliseconds and returns their combined result."""

_MISSING: Final = object()


def set_many(
    requests: Requests,
    values: Mapping[Any, Any],
    *,
    ttl: Duration | None = None,
    tags: Iterable[Key] = (),
    level: LevelName | None = None,
    timeout: Duration | None = None,
) -> Bulk[None]:
    """Set several keys. This is not atomic: if one write fails, its error is raised and the others still apply."""
    calls = set_calls(requests, values, ttl, level, timeout, tags)
    return calls, lambda _: raise_failed(calls)


def delete_many(
    requests: Requests, keys: Iterable[Key], *, level: LevelName | None = None, timeout: Duration | None = None
) -> Bulk[None]:
    """Delete several keys. This is not atomic: if one delete fails, its error is raised and the others still apply."""
    calls = delete_calls(requests, keys, level, timeout)
    return calls, lambda _: raise_failed(calls)


def get_calls(
    requests: Requests,
    keys: Sequence[Key],
    level: LevelName | None,
    timeout: Duration | None,
    max_staleness: Duration | None,
) -> list[Call[Any]]:
    """Return one read for each key."""
    if not keys:
        return []
    first = requests.get(keys[0], _MISSING, level=level, timeout=timeout, max_staleness=max_staleness)
    return first.for_keys(encode_keys(keys, requests.head))


def set_calls(
    requests: Requests,
    values: Mapping[Any, Any],
    ttl: Duration | None,
    level: LevelName | None,
    timeout: Duration | None,
    tags: Iterable[Key] = (),
) -> list[Call[Any]]:
    """Return one unconditional write for each key."""
    if not hasattr(values, "items"):
        raise InvalidRequest(f"values: got {type(values).__name__}, expected a mapping of keys to values")
    tags = listed("tags", tags) or ()
    build = partial(requests.set, ttl=ttl, tags=tags, level=level, timeout=timeout)
    items = list(values.items())
    if len(items) < 2 or requests.namespace in requests.compressions or requests.namespace in requests.strong:
        return list(starmap(build, items))
    first, (keys, others) = build(*items[0]), zip(*items[1:], strict=True)
    if not first.repeatable:
        return [first, *map(build, keys, others)]
    payloads = map(requests.codec.encode, others)
    return [first, *first.for_values(encode_keys(keys, requests.head), payloads)]


def delete_calls(
    requests: Requests, keys: Iterable[Key], level: LevelName | None, timeout: Duration | None
) -> list[Call[Any]]:
    """Return one unconditional delete for each key."""
    return [requests.delete(key, level=level, timeout=timeout) for key in listed("keys", keys)]


def found_values(keys: Sequence[Key], calls: Sequence[Call[Any]], wall_ms: int) -> dict[Key, Any]:
    """Return the keys that exist with their values, in order. Raises as `raise_failed` does."""
    raise_failed(calls)
    found = {}
    for key, call in zip(keys, calls, strict=True):
        reply = call.reply
        if reply is not None and len(reply) == 4 and reply[0] == VALUE and reply[2] == PAYLOAD_RAW:
            found[key] = reply[3]  # as every codec would decode it
        elif (value := call.result(wall_ms)) is not _MISSING:
            found[key] = value
    return found


def raise_failed(calls: Sequence[Call[Any]]) -> None:
    """Raise the first uncertain error, or else the first error, with a note of how many calls failed."""
    failures: list[DynacacheError] = [call.error for call in calls if call.error is not None]
    if not failures:
        return
    error = next((failure for failure in failures if not failure.definite), failures[0])
    if len(calls) > 1:
        error.add_note(f"{len(failures)} of {len(calls)} keys failed; the others succeeded")
    raise error
