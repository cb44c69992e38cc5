"""The part of a reply that lets a near cache (``client.near``) keep the result of a read.

It names the witnesses: a majority of the owners, which have answered the read and will report changes to its key.
"""

from dynacache.common.versioning.attachments import sliding_ms_of
from dynacache.common.versioning.kernel import SLIDING
from dynacache.core.coordinator.read.operation import ReadOperation, ReadResult
from dynacache.core.datatypes.reading import View

_RENEWAL_SHARE = 8
"""A sliding TTL is renewed only by reads that reach a node, so an entry lasts for this part of it."""


def near_cache_grant(operation: ReadOperation, outcome: ReadResult, view: View | None) -> list[object] | None:
    """Return [witnesses, ms for which to use it, TTL in ms or 0, tags], or None if the result must not be kept."""
    readers = operation.route.readers
    answered = operation.answers.counted_nodes()
    needed = len(readers) // 2 + 1
    witnesses = [node for node in readers if node in answered][:needed]
    if len(witnesses) < needed or outcome.unrepaired:
        return None
    if view is not None and view.collection:
        return None
    if view is None or not view.found:
        return [witnesses, 0, 0, ()]
    ttl_ms = max(1, view.expire_ms - operation.turn.now_ms) if view.expire_ms else 0
    usable_ms = ttl_ms
    if view.flags & SLIDING:
        usable_ms = min(ttl_ms, sliding_ms_of(view.flags, view.attached) // _RENEWAL_SHARE)
    return [witnesses, usable_ms, ttl_ms, view.tags]
