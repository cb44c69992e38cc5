"""Members with zones and weights, for tests of placement."""

from dynacache.common.placement.rendezvous import Holder


def holders(count: int, zones: tuple[str, ...] = ("",), weights: tuple[int, ...] = (1,)) -> tuple[Holder, ...]:
    """Members in order of id, zones and weights dealt in turn."""
    dealt = (
        Holder(f"node-{index}", zones[index % len(zones)], weights[index % len(weights)]) for index in range(count)
    )
    return tuple(sorted(dealt, key=lambda holder: holder.node_id))
