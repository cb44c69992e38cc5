"""HyperLogLogs."""

from collections.abc import Sequence
from typing import Any, Final

from dynacache.common.datatypes.hyperloglog_registers import estimate, merged
from dynacache.core.redis import native
from dynacache.core.redis.client import Caller
from dynacache.core.redis.commands.bulk import call_in_parts
from dynacache.core.redis.mapping import stored_member
from dynacache.core.redis.plans import Cost, Plan, Steps, converted, gather
from dynacache.core.redis.replies import OK
from dynacache.core.redis.table import ALL_KEYS, SHORT_READ, WRITE, Group

command = Group("HyperLogLogs")

_KEYS_PER_ROUND: Final = 16


def _union(client: Caller, keys: Sequence[bytes]) -> Steps[list[Any]]:
    """Read and merge HyperLogLogs. Return the result as ``[block number, registers, ...]``."""
    qualified = [client.key(key) for key in dict.fromkeys(keys)]
    blocks: list[Any] = []
    for start in range(0, len(qualified), _KEYS_PER_ROUND):
        part = qualified[start : start + _KEYS_PER_ROUND]
        sketches = yield gather([native.call(key, "hyperloglog.blocks") for key in part])
        yield Cost(items=8 * sum(map(len, sketches)))
        blocks = merged([blocks, *sketches])
    return blocks


@command("PFADD", -2, WRITE, note="Without items it creates no key.")
def _pfadd(client: Caller, key: bytes, *items: bytes) -> Plan:
    stored = list(map(stored_member, items))
    return call_in_parts(client, client.key(key), "hyperloglog.add", stored, combine=any)


@command(
    "PFCOUNT", -2, f"{SHORT_READ} noted", keys=ALL_KEYS, note="The same standard error, from another hash function."
)
def _pfcount(client: Caller, *keys: bytes) -> Plan:
    if len(keys) == 1:
        (key,) = keys
        return native.call(client.key(key), "hyperloglog.count")
    return converted(_union(client, keys), lambda blocks: estimate(blocks[1::2]))


@command("PFMERGE", -2, WRITE, keys=ALL_KEYS, note="An empty result creates no key.")
def _pfmerge(client: Caller, target: bytes, *keys: bytes) -> Steps[str]:
    target = client.key(target)
    blocks = yield from _union(client, keys)
    yield native.call(target, "hyperloglog.merge_in", blocks)
    return OK
