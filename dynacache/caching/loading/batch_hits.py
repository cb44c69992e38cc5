"""The shortcut for the hits of a batch: the near cache, or one GET_HITS for each node. A `Load` reads the rest."""

from typing import Any, Final

from dynacache.caching.loading.exchanges import exchange
from dynacache.caching.loading.lookups import MISSING
from dynacache.caching.loading.near_hits import peek
from dynacache.caching.loading.policy import Policy
from dynacache.caching.results.codec import decode_result, has_other_shape
from dynacache.client.calls import Call, call_of
from dynacache.client.requests import Requests
from dynacache.client.steps import Runtime, Steps
from dynacache.common import fast_paths
from dynacache.common.encoding.values import Key, encode_keys
from dynacache.common.wire.messages import GET_HITS, HITS, HITS_LIMIT_KEYS
from dynacache.common.wire.requests import build, field_of
from dynacache.errors import ProtocolError
from dynacache.types import Level

_LEAST_KEYS: Final = 8
"""With fewer, the risk of a second round trip outweighs the gain."""
_DESCRIBED_LENGTH: Final = 5
"""The length of a HITS with descriptions."""


def fresh_results(
    runtime: Runtime, requests: Requests, policy: Policy, loader: object, keys: list[Key]
) -> Steps[dict[Key, Any]]:
    """Return some of the fresh results, and `MISSING` for each key that was found with another value."""
    if requests.near is not None:
        return {key: value for key in keys if (value := peek(requests, key, policy, loader)) is not MISSING}
    level = requests.read_terms(policy.level, None).level
    needs_general_path = level > Level.ONE or requests.is_of_session or not fast_paths.enabled
    if needs_general_path or len(keys) < _LEAST_KEYS:
        return {}
    by_name = dict(zip(encode_keys(keys, requests.head), keys, strict=True))
    timeout_s = policy.request_timeout_s(requests) / 2  # as for a first attempt: other replicas are asked next
    calls = []
    for owned in runtime.group(list(by_name)):
        for start in range(0, len(owned), HITS_LIMIT_KEYS):
            message = build(GET_HITS, keys=owned[start : start + HITS_LIMIT_KEYS], level=level, describes=True)
            call = call_of(message, owned[0], requests.codec.read_value, timeout_s)
            call.once = True
            calls.append(call)
    if calls:
        yield from exchange(runtime, calls)
    results: dict[Key, Any] = {}
    for call in calls:
        asked = map(by_name.__getitem__, field_of(call.message, "keys"))
        _take(call, list(asked), requests, policy, loader, results)
    return results


def _take(
    call: Call[Any], keys: list[Key], requests: Requests, policy: Policy, loader: object, results: dict[Key, Any]
) -> None:
    reply = call.reply
    if reply is None or reply[0] != HITS or len(reply) != _DESCRIBED_LENGTH:
        return
    for key, flags, payload, description in zip(keys, *reply[2:], strict=True):
        if description is None:
            continue
        age_ms, lifetime_ms, tags = description
        results[key] = MISSING
        if policy.is_due(age_ms, lifetime_ms, tags) or has_other_shape(loader, tags):
            continue
        try:
            results[key] = decode_result(requests.codec, loader, flags, payload)
        except ProtocolError:
            continue
        policy.counters.hits += 1
