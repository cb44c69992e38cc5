"""The cluster as Redis Cluster clients see it: every node is a primary without replicas.

A slot names the node that coordinates its partition now. The map is only a routing hint, because any node serves any
key. So the slots of a node without a cluster port go to their next owner, or else to any node that has one.

A member that is down or on standby stays listed without slots, because Lettuce refuses a redirection to a node that it
does not know. A node's epoch rises when its slots change, which tells GLIDE to scan that node again.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from hashlib import blake2b
from itertools import groupby
from typing import Final, NamedTuple

import attrs

from dynacache.common.placement.partitions import SLOT_COUNT
from dynacache.core.events import Address
from dynacache.core.redis.replies import Encoded, encode
from dynacache.types import NodeId

CLUSTER_NAMESPACE: Final = "cluster"
"""The namespace that the cluster port serves as database 0."""

_ID_BYTES: Final = 20


class Primary(NamedTuple):
    """A node with a cluster port."""

    id: bytes
    """40 hexadecimal digits, which depend only on the node's name."""
    host: bytes
    port: int

    @classmethod
    def of(cls, node_id: NodeId, address: Address) -> "Primary":
        """Describe a node."""
        host, port = address
        return cls(blake2b(node_id.encode(), digest_size=_ID_BYTES).hexdigest().encode(), host.encode(), port)


class SlotRange(NamedTuple):
    """Consecutive slots of one node, including the last."""

    first: int
    last: int
    primary: Primary


@attrs.frozen(slots=False)
class SlotMap:
    """The node of each slot, as one node sees it."""

    own: Primary
    partitions: range
    primaries: tuple[Primary, ...]
    """The node of each of the partitions."""
    members: tuple[Primary, ...]
    """The nodes that are known to have a cluster port, with or without slots, and this one first."""
    absent: tuple[Primary, ...]
    """The other members that clients should not use now."""
    epochs: Mapping[Primary, int] = attrs.field(factory=dict, eq=False)
    """The configuration epoch of each member, which `after` sets."""

    def after(self, previous: "SlotMap | None", wall_ms: int) -> "SlotMap":
        """Return this map with epochs. A new epoch is the time, so that a restarted node does not use one again."""
        if previous is None:
            return attrs.evolve(self, epochs=dict.fromkeys(self.members, wall_ms))
        if previous == self:
            return previous
        epochs = dict.fromkeys(self.members, max(wall_ms, previous.current_epoch + 1))
        for member, ranges in self.ranges_by_primary.items():
            if previous.ranges_by_primary.get(member) == ranges:
                epochs[member] = previous.epochs[member]
        return attrs.evolve(self, epochs=epochs)

    @property
    def current_epoch(self) -> int:
        """The highest epoch of any member."""
        return max(self.epochs.values())

    def primary_of(self, slot: int) -> Primary:
        """Return the node of a slot."""
        return self.primaries[slot * len(self.primaries) // SLOT_COUNT]

    @cached_property
    def own_partitions(self) -> tuple[int, ...]:
        """The partitions whose slots name this node, in order."""
        pairs = zip(self.partitions, self.primaries, strict=True)
        return tuple(partition for partition, primary in pairs if primary == self.own)

    @cached_property
    def ranges(self) -> list[SlotRange]:
        """All slots, in order."""
        width = SLOT_COUNT // len(self.primaries)
        ranges = []
        first = 0
        for primary, run in groupby(self.primaries):
            end = first + width * len(list(run))
            ranges.append(SlotRange(first, end - 1, primary))
            first = end
        return ranges

    @cached_property
    def ranges_by_primary(self) -> dict[Primary, list[SlotRange]]:
        """The slots of each member."""
        by_primary: dict[Primary, list[SlotRange]] = {member: [] for member in self.members}
        for each in self.ranges:
            by_primary[each.primary].append(each)
        return by_primary

    @cached_property
    def encoded(self) -> Encoded:
        """The reply to ``CLUSTER SLOTS``, in either version of the protocol."""
        nodes = {each: encode([each.host, each.port, each.id], 2) for each in self.members}
        rows = [b"*3\r\n:%d\r\n:%d\r\n%b" % (first, last, nodes[primary]) for first, last, primary in self.ranges]
        return Encoded(b"*%d\r\n%b" % (len(rows), b"".join(rows)))


def assign_slots(
    own: Primary,
    partitions: range,
    coordinators: Callable[[int], Sequence[NodeId]],
    addresses: Mapping[NodeId, Address],
    last_addresses: Mapping[NodeId, Address],
) -> SlotMap:
    """Give each partition to the first of its coordinators that has an address. Without any, this node takes all.

    ``last_addresses`` also has the members that clients should not use now.
    """
    available = {node_id: Primary.of(node_id, address) for node_id, address in addresses.items()}
    substitutes = sorted(available.values()) or [own]
    primaries = []
    for partition in partitions:
        owners = (available[node_id] for node_id in coordinators(partition) if node_id in available)
        primaries.append(next(owners, substitutes[partition % len(substitutes)]))
    known = [Primary.of(node_id, address) for node_id, address in last_addresses.items()]
    present = [own, *available.values()]
    taken = {(each.host, each.port) for each in present}  # a replacement may have the address of a dead member
    absent = tuple(each for each in known if (each.host, each.port) not in taken)
    members = tuple(dict.fromkeys([*present, *absent]))
    return SlotMap(own, partitions, tuple(primaries), members, absent)
