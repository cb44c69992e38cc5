"""Gathers the sets of a small ``set_many`` at few owners, each of which then replicates several in one message.

A quorum write waits for the key's first owner whichever owner coordinates it, so a read at ``one`` still sees it.
The choice depends only on the keys, and not on their order. Clients that write the same keys therefore use the same
coordinators, and create no siblings.
"""

from collections.abc import Mapping

from dynacache.client.routing.health.endpoints import Endpoint


def fewest_owners(owners: Mapping[bytes, tuple[Endpoint, ...]]) -> dict[bytes, Endpoint]:
    """Choose one owner of each key. Return nothing if any owner is in doubt, because writes may not wait for it.

    The smallest key that is left takes its owner with the most other keys, and the earlier one among equals.
    """
    candidates = sum(owners.values(), ())
    for each in set(candidates):
        if not each.is_preferred or each.quiet_s:
            return {}
    chosen: dict[bytes, Endpoint] = {}
    left = sorted(owners)
    while left:
        best = max(owners[left[0]], key=candidates.count)
        others = []
        candidates = ()
        for key in left:
            if best in owners[key]:
                chosen[key] = best
            else:
                others.append(key)
                candidates += owners[key]
        left = others
    return chosen
