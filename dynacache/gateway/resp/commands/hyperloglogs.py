"""HyperLogLogs."""

from collections.abc import Sequence

from dynacache.datatypes.registers import estimate, merged
from dynacache.gateway.resp import native
from dynacache.gateway.resp.client import Client
from dynacache.gateway.resp.mapping import stored_member
from dynacache.gateway.resp.plans import Ask, Script, gather
from dynacache.gateway.resp.replies import OK
from dynacache.gateway.resp.table import ALL_KEYS, READ, WRITE, Group

command = Group("HyperLogLogs")


def _union(client: Client, keys: Sequence[bytes]) -> Ask:
    return gather([native.call(client.key(key), "hyperloglog.blocks") for key in keys]).then(merged)


@command("PFADD", -2, WRITE, note="Without items it creates no key.")
def _pfadd(client: Client, key: bytes, *items: bytes) -> Ask:
    return native.call_in_parts(client.key(key), "hyperloglog.add", list(map(stored_member, items)), any)


@command("PFCOUNT", -2, READ, keys=ALL_KEYS, note="The same standard error, from another hash function.")
def _pfcount(client: Client, *keys: bytes) -> Ask:
    if len(keys) == 1:
        return native.call(client.key(keys[0]), "hyperloglog.count")
    return _union(client, keys).then(lambda blocks: estimate(blocks[1::2]))


@command("PFMERGE", -2, WRITE, keys=ALL_KEYS, note="An empty result creates no key.")
def _pfmerge(client: Client, target: bytes, *keys: bytes) -> Script[str]:
    yield native.call(client.key(target), "hyperloglog.merge_in", (yield _union(client, keys)))
    return OK
