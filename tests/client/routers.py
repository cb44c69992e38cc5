"""Member tables and routers for tests of the client."""

from dynacache.client.routing.router import Router
from dynacache.common.placement.partitions import key_hash, partition_of
from dynacache.common.placement.placement import Placement
from dynacache.common.placement.table import MemberEntry, MemberState, MemberTable

CLUSTER = b"0123456789abcdef"
KEYS = [b"key-%d" % number for number in range(200)]


def entry(number: int, state: MemberState = MemberState.NORMAL, version: int = 1, port: int = 0) -> MemberEntry:
    """A member's entry."""
    return MemberEntry(f"n{number}", 1, version, state, "", 1, f"10.0.0.{number}", port or 7400)


def table(*entries: MemberEntry, cluster_id: bytes = CLUSTER) -> MemberTable:
    """A member table."""
    return MemberTable.of(cluster_id, 64, 3, entries)


FIVE = table(*(entry(number) for number in range(1, 6)))


def router_of(members: MemberTable = FIVE, states: dict[str, int] | None = None) -> Router:
    """A router that has been told a topology."""
    router = Router.from_seeds([("seed", 1)])
    router.update(members.to_wire(), states or {}, 0.0)
    return router


def owners_of(key: bytes, members: MemberTable = FIVE) -> list[str]:
    """The owners by the placement."""
    return list(Placement.from_table(members).owners(partition_of(key_hash(key), members.partition_count)))
