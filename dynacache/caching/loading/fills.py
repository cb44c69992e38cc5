"""The write that stores a loader's result. See `dynacache.core.coordinator.local.fills` for the node's side.

It runs at level ``one``, unless the load or the client has a level for writes. Its TTL includes the longer of
``stale_while_revalidate`` and ``stale_if_error``, and a plain ``get`` returns the value for all of it.
"""

from typing import Final

from dynacache.caching.loading.leases import Lease
from dynacache.caching.loading.lookups import Found
from dynacache.caching.loading.policy import Policy
from dynacache.caching.results.codec import Encoded
from dynacache.client.calls import Call
from dynacache.client.options import level_of, ttl_ms_of
from dynacache.client.plain import SET_TIMEOUT_AT
from dynacache.client.requests import Requests
from dynacache.client.results import read_applied
from dynacache.client.tags import tags_field
from dynacache.common.encoding.compression import compress
from dynacache.common.encoding.values import Key
from dynacache.common.wire.requests import as_fill, set_request
from dynacache.types import Level

_ONE: Final = int(Level.ONE)
_ALL: Final = int(Level.ALL)


def fill_of(
    requests: Requests,
    policy: Policy,
    lease: Lease,
    result: Encoded,
    ttl_s: float | None,
    tags: list[Key],
    found: Found,
) -> Call[bool]:
    """Return the fill of a lease's key. It releases the lease if the caller holds it. Raises InvalidRequest."""
    flags, payload = compress(*result) if requests.namespace in requests.compressions else result
    # A fill hides no other write and can be loaded again, so by default it need not wait for a quorum.
    level = level_of(policy.level) if policy.level else min(requests.options.write_level or _ONE, _ALL)
    plain = set_request(lease.key, flags, payload, level, ttl_ms_of(ttl_s), operation_id=None)
    released = [lease.holder, lease.lease_ms, 0] if found.is_holder else None
    message = as_fill(plain, tags_field(tags) if tags else None, found.token, released)
    call: Call[bool] = Call(message, SET_TIMEOUT_AT, lease.key, read_applied, False, True, lease.timeout_s)
    call.hurried = True
    return call
