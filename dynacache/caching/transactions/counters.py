"""Tells a number that has been incremented from one that has been replaced.

The value does not show which has happened, but the record does: it keeps increments apart from the number that was set.
"""

from collections.abc import Mapping

from dynacache.caching.transactions.rounds import Rounds, TrackedClient, in_rounds
from dynacache.client.calls import call_of
from dynacache.client.results import Reply
from dynacache.common.datatypes.register import number_of
from dynacache.common.imports import IMPORTING
from dynacache.common.versioning import kernel
from dynacache.common.wire.messages import FLAG_RECORD, GET, RESULT
from dynacache.common.wire.requests import RESULT_AT, build
from dynacache.types import Level


def incremented(client: TrackedClient, starts: Mapping[bytes, float]) -> Rounds[set[bytes]]:
    """Return the keys that certainly hold a counter which has started at the given number."""
    calls = {
        key: call_of(build(GET, key=key, level=Level.QUORUM.value, timeout_ms=0, flags=FLAG_RECORD), key, _read_start)
        for key in starts
    }
    yield from in_rounds(client, list(calls.values()))
    return {key for key, call in calls.items() if call.error is None and call.result(0) == starts[key]}


def _read_start(reply: Reply, _: object, __: int) -> float | None:
    """The number to which a record's increments add, or None if it has no increments."""
    with IMPORTING:
        from dynacache.common.versioning.layout import decode  # it loads a compiled module

    if reply[0] != RESULT or reply[RESULT_AT] is None:
        return None
    versions = decode(reply[RESULT_AT]).dots
    seen = kernel.resolve(versions, now_ms=0)  # it does no harm to spare a counter that has expired
    if not seen.subtotals:
        return None
    return 0 if seen.base is None else number_of(versions[seen.base].flags, versions[seen.base].payload)
