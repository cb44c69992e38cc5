"""A sole owner runs no anti-entropy and is never stale."""

from pyroaring import BitMap

from dynacache.common.placement.placement import Placement
from dynacache.common.placement.table import MemberState
from dynacache.core.repair.anti_entropy.core import AntiEntropy
from tests.core.repair.anti_entropy.world import World, table_of


def _exchange(world: World, name: str) -> AntiEntropy:
    return world.owners[name].anti_entropy


def test_a_sole_owner_starts_no_session() -> None:
    world = World(("a",), copies=1)
    world.write(b"key", b"value", "a")
    world.run(60)
    assert not world.kinds
    assert _exchange(world, "a").next_due_s() == float("inf")
    world.now_s += 2 * world.storage.gc_grace_max_ms / 1000
    _exchange(world, "a").mark_stale()
    assert not world.owners["a"].engine.stale


def test_a_stale_replica_that_becomes_the_only_one_is_no_longer_stale() -> None:
    """There is no other owner to catch up from."""
    world = World(("a",), copies=1)
    alone = world.owners["a"].engine
    alone.stale |= BitMap(range(16))
    alone.warming.add(3)
    _exchange(world, "a").tick()
    assert list(alone.stale) == [3], "what is being filled has not been merged yet"
    shared = World()
    shared.owners["a"].engine.stale.add(5)
    _exchange(shared, "a").tick()
    assert list(shared.owners["a"].engine.stale) == [5]


def test_a_long_time_sole_owner_is_not_stale_when_another_owner_joins() -> None:
    world = World(("a",), copies=2)
    world.write(b"key", b"value", "a")
    exchange, owner = _exchange(world, "a"), world.owners["a"]
    world.now_s += 2 * world.storage.gc_grace_max_ms / 1000
    before, after = owner.placement, Placement.from_table(table_of(dict.fromkeys("ab", MemberState.NORMAL), 2, 16))
    owner.placement = after
    exchange.table_changed(before, after)
    exchange.mark_stale()
    assert not owner.engine.stale
    world.now_s += world.storage.gc_grace_max_ms / 1000
    exchange.mark_stale()
    assert len(owner.engine.stale) == 16
