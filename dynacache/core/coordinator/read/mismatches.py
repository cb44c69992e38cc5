"""Makes misses of the hits that were of no use to their readers.

Only a client can see that a value has other classes or fields than it expects, as after a deploy. Its caller gets a
miss, so it tells the node (``client.io.mismatches``).
"""

from dynacache.common.namespaces.names import namespace_prefix, split
from dynacache.common.wire.messages import KEY_LIMIT_BYTES, MISMATCHES_LIMIT_KEYS
from dynacache.core.runtime.turn import Turn
from dynacache.errors import InvalidRequest
from dynacache.types import Level, MissReason


def count_mismatches(turn: Turn, keys: object) -> None:
    """Count the unchecked ``mismatches`` of a PING. Raises ``InvalidRequest``."""
    if keys is None:
        return
    if type(keys) is not list or len(keys) > MISMATCHES_LIMIT_KEYS or not all(map(_has_size_of_key, keys)):
        raise InvalidRequest(f"mismatches: got {keys!r:.80}, expected a list of up to {MISMATCHES_LIMIT_KEYS} keys")
    for key in keys:
        split(key)  # raises for a malformed one
    for key in keys:
        if turn.counters.hits:  # or else another node, or an earlier process, has counted the hit
            turn.counters.hits -= 1
            if not key[0]:
                turn.named_hits[namespace_prefix(key)] -= 1
        turn.count_miss(key, Level.ONE, MissReason.OTHER_TYPE, {turn.node_id: "found"})


def _has_size_of_key(key: object) -> bool:
    return type(key) is bytes and 0 < len(key) <= KEY_LIMIT_BYTES
