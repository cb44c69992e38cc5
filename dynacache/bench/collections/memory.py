"""Memory overhead per collection member, and what remains after all members are removed and the grace period passes."""

import gc
from collections.abc import Iterator

import attrs

from dynacache.bench.collections.clients import RedisClient
from dynacache.bench.collections.requests import MEMBER_BYTES, fill, removal
from dynacache.bench.core_node import CoreNode
from dynacache.harness.processes import StartFailed
from dynacache.harness.resources import resident_bytes
from dynacache.server.collector import calm
from dynacache.wire.messages import CALL, DELETE, DONE, RESULT

__all__ = ["PAYLOAD_BYTES", "MemberFigures", "measure_redis", "run_here"]

PAYLOAD_BYTES = {
    "set": MEMBER_BYTES,
    "hash": MEMBER_BYTES + 1,
    "sorted_set": MEMBER_BYTES + 8,
    "list": MEMBER_BYTES,
    "bitmap": 0,
    "hyperloglog": 0,
}
"""Of one member, by type; a bit and an item that is only counted have none."""

_MEMBERS = 20_000
"""Of all collections together, if one has not more."""
_TURN_S = 0.001
_PATIENCE_S = 60
_HORIZON_TURNS = 50


@attrs.frozen
class MemberFigures:
    """Bytes for each member, above its payload."""

    type_name: str
    size: int
    resident: float
    """As the system counts them."""
    accounted: float
    """As the store does."""
    removed: float
    """What is left of a collection when all its members are removed: bytes of its tombstone."""
    after_horizon: int
    """Tombstones, and anything else that is remembered of these keys, when the horizon has passed."""


def measure_redis(client: RedisClient, type_name: str, size: int) -> float:
    """Return the same of Redis, as it accounts for one such collection. Raises StartFailed."""
    key = f"memory:{type_name}:{size}".encode()
    for asked in fill(type_name, key, size):
        client.ask(key, [asked], True)
    return round(client.size_bytes(key) / size - PAYLOAD_BYTES[type_name], 1)


def run_here(type_name: str, size: int, members: int = _MEMBERS) -> MemberFigures:
    """Measure in this process."""
    core = CoreNode.with_room_for(max(members, size))
    core.settle()
    keys = [b"%s:%08d" % (type_name.encode(), number) for number in range(max(members // size, 1))]
    calm()
    usage = core.node.engine.usage
    tombstones = usage().tombstones_bytes
    resident, accounted = resident_bytes() or 0, usage().total_bytes
    for key in keys:
        for asked in fill(type_name, key, size):
            _ask(core, (CALL, 1, key, asked.call, asked.arguments))
    core.settle()
    gc.collect()
    total = size * len(keys)
    grown = (resident_bytes() or 0) - resident, usage().total_bytes - accounted
    for key in keys:
        for message in _removals(type_name, key, size):
            _ask(core, message)
    removed = usage().tombstones_bytes - tombstones
    core.now_s += core.node.config.storage.gc_grace_max_ms / 1000
    for _ in range(_HORIZON_TURNS):
        core.pass_time()
        core.turn()
    core.settle()
    left = core.node.engine.statistics()
    return MemberFigures(
        type_name=type_name,
        size=size,
        resident=round(grown[0] / total - PAYLOAD_BYTES[type_name], 1),
        accounted=round(grown[1] / total - PAYLOAD_BYTES[type_name], 1),
        removed=round(removed / len(keys), 1),
        after_horizon=left.entries + left.tombstones + left.ghosts,
    )


def _removals(type_name: str, key: bytes, size: int) -> Iterator[tuple[object, ...]]:
    """Yield requests that take every member away; bits and items go with their key."""
    if type_name in ("bitmap", "hyperloglog"):
        yield DELETE, 1, key
    else:
        for call, arguments in removal(type_name, size):
            yield CALL, 1, key, call, arguments


def _ask(core: CoreNode, message: tuple[object, ...]) -> None:
    core.now_s += _TURN_S
    replies, _, _ = core.turn(message)
    until_s = core.now_s + _PATIENCE_S
    while not replies:  # a large operation runs in slices, over several turns
        if core.now_s > until_s:
            raise StartFailed(f"a node did not answer a request within {_PATIENCE_S} virtual seconds")
        core.pass_time()
        replies, _, _ = core.turn()
    if replies[-1][0] not in (RESULT, DONE):
        raise StartFailed(f"a node refused a request: {replies[-1]}")
