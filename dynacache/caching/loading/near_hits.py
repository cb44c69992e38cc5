"""The hits of loads that the near cache answers."""

import functools
from typing import Any

from dynacache.caching.loading.invocations import Invocation
from dynacache.caching.loading.lookups import MISSING
from dynacache.caching.loading.policy import Policy
from dynacache.caching.results.codec import (
    decode_result,
    has_other_shape,
)
from dynacache.caching.results.entries import recorded_freshness
from dynacache.caching.transactions.tracking import UNSETTLED, is_awaiting_commit
from dynacache.client.near import UNDECODED
from dynacache.client.requests import Requests
from dynacache.common.encoding.values import Key, encode_key
from dynacache.errors import ProtocolError


def peek(requests: Requests, key: Key, policy: Policy, loader: object) -> Any:
    """Return a fresh value from the near cache, or `MISSING`."""
    near = requests.near
    if near is None or policy.level is not None:
        return MISSING
    entry = near.store.find(encode_key(key, near.head), policy.refresh_s)
    if entry is None:
        return MISSING
    if UNSETTLED and is_awaiting_commit(encode_key(key, near.head), entry.tags):
        return MISSING
    if entry.tags:
        _, grace_s = recorded_freshness(entry.tags) or (0, 0)
        if grace_s > policy.grace_s:  # it may be past its ttl
            return MISSING
    if has_other_shape(loader, entry.tags):
        return MISSING
    value = entry.value
    if value is UNDECODED:
        try:
            value = entry.decoded(functools.partial(decode_result, policy.codec or requests.codec, loader))
        except ProtocolError:
            return MISSING
        if value is UNDECODED:
            return MISSING
    elif isinstance(loader, Invocation) and not loader.expectation.accepts(value):
        return MISSING
    near.store.hits += 1
    policy.counters.hits += 1
    return value
