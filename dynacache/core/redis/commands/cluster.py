"""The commands with which Redis Cluster clients find the nodes. Only the cluster port serves them."""

from typing import Final

from dynacache.common.placement.partitions import SLOT_COUNT, slot_of
from dynacache.core.redis.client import Client
from dynacache.core.redis.replies import OK, CommandError, Reply, Text
from dynacache.core.redis.slot_map import SlotRange
from dynacache.core.redis.table import NO_KEYS, Group

command = Group("Cluster", NO_KEYS)

_ALTERNATIVES: Final = {
    "ADDSLOTS ADDSLOTSRANGE MEET REPLICATE": "dynacache cluster join",
    "DELSLOTS DELSLOTSRANGE FLUSHSLOTS RESET": "dynacache cluster leave",
    "FORGET": "dynacache cluster remove",
    "FAILOVER": "dynacache cluster drain",
    "BUMPEPOCH SAVECONFIG SET-CONFIG-EPOCH SETSLOT": "dynacache cluster",
}
"""The subcommands that manage a Redis Cluster, and the command to use instead."""


@command("CLUSTER|SLOTS", 2, "cluster", note="Every node is a primary without replicas.")
def _slots(client: Client) -> Reply:
    return client.shared.host.slot_map().encoded


@command("CLUSTER|SHARDS", 2, "cluster", note="Every node is a primary without replicas.")
def _shards(client: Client) -> list[Reply]:
    shards: list[Reply] = []
    slot_map = client.shared.host.slot_map()
    for primary, ranges in slot_map.ranges_by_primary.items():
        node = {
            b"id": primary.id,
            b"port": primary.port,
            b"ip": primary.host,
            b"endpoint": primary.host,
            b"role": b"master",
            b"replication-offset": 0,
            b"health": b"fail" if primary in slot_map.absent else b"online",
        }
        shards.append({b"slots": [slot for each in ranges for slot in (each.first, each.last)], b"nodes": [node]})
    return shards


@command("CLUSTER|NODES", 2, "cluster", note="Every node is a primary without replicas.")
def _nodes(client: Client) -> Text:
    slot_map = client.shared.host.slot_map()
    lines = []
    for primary, ranges in slot_map.ranges_by_primary.items():
        address = f"{primary.host.decode()}:{primary.port}@{primary.port}"
        flags = "myself,master" if primary == slot_map.own else "master"
        link = "connected"
        if primary in slot_map.absent:
            flags = "master,fail"
            link = "disconnected"
        epoch = slot_map.epochs[primary]
        fields = [primary.id.decode(), address, flags, f"- 0 0 {epoch} {link}", *map(_format_range, ranges)]
        lines.append(" ".join(fields) + "\n")
    return Text("".join(lines))


def _format_range(slots: SlotRange) -> str:
    return str(slots.first) if slots.first == slots.last else f"{slots.first}-{slots.last}"


@command("CLUSTER|INFO", 2, "cluster", note="Without message counts.")
def _info(client: Client) -> Text:
    slot_map = client.shared.host.slot_map()
    fields = {
        "state": "ok",
        "slots_assigned": SLOT_COUNT,
        "slots_ok": SLOT_COUNT,
        "slots_pfail": 0,
        "slots_fail": 0,
        "known_nodes": len(slot_map.members),
        "size": len(set(slot_map.primaries)),
        "current_epoch": slot_map.current_epoch,
        "my_epoch": slot_map.epochs[slot_map.own],
    }
    return Text("".join(f"cluster_{name}:{value}\r\n" for name, value in fields.items()))


@command("CLUSTER|MYID", 2, "cluster")
def _own_id(client: Client) -> bytes:
    return client.shared.host.slot_map().own.id


@command("CLUSTER|KEYSLOT", 3, "cluster")
def _key_slot(_: Client, key: bytes) -> int:
    return slot_of(key)


@command("CLUSTER|REPLICAS CLUSTER|SLAVES", 3, "cluster", note="Always empty.")
def _replicas(_: Client, _node_id: bytes) -> list[Reply]:
    return []


@command("READONLY READWRITE", 1, note="On both ports. No effect, because every node serves every key.")
@command("ASKING", 1, "cluster", note="No effect, because every node serves every key.")
def _accept(_: Client) -> str:
    return OK


def _refuse(_: Client, *_arguments: bytes, alternative: str) -> Reply:
    raise CommandError(f"ERR dynacache assigns slots and fails over by itself; use `{alternative}` instead")


for _names, _alternative in _ALTERNATIVES.items():
    command(
        " ".join(f"CLUSTER|{name}" for name in _names.split()),
        -2,
        "cluster",
        note=f"Refused. Use `{_alternative}`.",
        alternative=_alternative,
    )(_refuse)
