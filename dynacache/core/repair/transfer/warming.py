"""Decides when a warming partition is complete, and which sources to ask until then.

A complete partition must have every write acknowledged under an earlier table, or before this node lost its data. All
transfers start behind the fence: the source had our member table, so a write that did not include us is either in the
transfer or was refused. There are three endings:

- ``DISPLACED``: the node that this one replaces was complete and is merged. Every old quorum is then a new one.
- ``QUORUM``: N-W+1 complete members of Read(p) or of Old(p) are merged, which overlap every write quorum. N is the
  replication factor, so with fewer other owners, all are needed. Even that is not enough if W-1 owners were removed
  while this node had no data, because they and this node may have had the only replicas.
- ``EVERYONE``: too few owners are complete for either. Every other owner is merged in any state, with its hints for us.
  This is outside the fault model, and counts as ``memory_lost``. It waits until no owner makes progress, because a
  warming one may be about to complete.

An unreachable owner is awaited until it leaves the table, because it may have the only other replica of a write or
delete. A stale replica is awaited while a complete one exists, because it may hold deleted values until it catches up.

``tests.sim.ring_model`` models these rules. Too few sources, the wrong source or no fence each let a quorum read miss a
write.
"""

import enum
from collections.abc import Callable

import attrs

from dynacache.common.placement.placement import Owners, Placement
from dynacache.core.placement.ring_rules import witnesses
from dynacache.types import NodeId


class Ending(enum.Enum):
    """Why a partition is complete. See the module docstring."""

    DISPLACED = "displaced"
    QUORUM = "quorum"
    EVERYONE = "everyone"


class ReplicaState(enum.Enum):
    """The last reported state of another owner's replica."""

    UNHEARD = "unheard"
    COMPLETE = "complete"
    STALE = "stale"
    WARMING = "warming"


@attrs.frozen
class OwnerSets:
    """A partition's Read, Old and New owners, each sorted by id."""

    read: Owners
    old: Owners
    new: Owners
    copies: int = 3
    """The replication factor, which sizes quorums even if fewer members are left."""
    displaced: NodeId | None = None
    """The node that the deciding node replaces, if there is exactly one."""

    def others(self, node_id: NodeId) -> Owners:
        """Return every owner but one."""
        everyone = dict.fromkeys((*self.read, *self.old, *self.new))
        return tuple(each for each in everyone if each != node_id)


@attrs.frozen
class View:
    """What a node knows about the other owners of one partition."""

    replica_state: Callable[[NodeId], ReplicaState]
    is_up: Callable[[NodeId], bool]
    merged: Callable[[NodeId], bool]
    """Whether an owner's replica was fully merged, in any state."""
    merged_complete: Callable[[NodeId], bool]
    """Whether it was fully merged, and complete when the transfer started."""
    stalled: bool = False
    """Whether the other owners have made no progress for so long that none seems about to complete."""
    lost_quorum: bool = False
    """Whether so many owners were removed that they and this node may have had the only replicas of a write."""


@attrs.frozen
class Decision:
    """The next step for a warming partition: an ending, or sources to ask and to wait for."""

    ending: Ending | None = None
    ask: Owners = ()
    wait: Owners = ()


def owner_sets(placement: Placement, partition: int, node_id: NodeId) -> OwnerSets:
    """Return the owner sets of a partition under a placement, as ``node_id`` sees them."""
    read = placement.owners(partition)
    old = placement.old(partition)
    new = placement.new(partition)
    displaced = placement.displaced(partition, node_id)
    copies = placement.factor_of(partition)
    return OwnerSets(tuple(sorted(read)), tuple(sorted(old)), tuple(sorted(new)), copies, displaced)


def decide(node_id: NodeId, partition: int, sets: OwnerSets, view: View) -> Decision:
    """Decide the next step for a partition that is warming on ``node_id``."""
    return _by_complete(node_id, partition, sets, view) or _by_everyone(sets.others(node_id), view)


def has_too_few_complete(node_id: NodeId, partition: int, sets: OwnerSets, view: View) -> bool:
    """Return whether only the ``EVERYONE`` ending is open to a partition now."""
    return _by_complete(node_id, partition, sets, view) is None


def _by_complete(node_id: NodeId, partition: int, sets: OwnerSets, view: View) -> Decision | None:
    """Decide by the ``DISPLACED`` and ``QUORUM`` rules. Returns None if neither can be met."""
    displaced = sets.displaced
    if displaced is not None:
        if view.merged_complete(displaced):
            return Decision(Ending.DISPLACED)
        if view.is_up(displaced) and view.replica_state(displaced) is ReplicaState.COMPLETE:
            return Decision(ask=(displaced,))
        if view.is_up(displaced) and view.replica_state(displaced) is ReplicaState.UNHEARD:
            return Decision(wait=(displaced,))
    best: Decision | None = None
    for owners in dict.fromkeys((sets.read, sets.old)):
        others = [each for each in owners if each != node_id]
        needed = witnesses(sets.copies, sets.copies if view.lost_quorum else len(others))
        found = _by_quorum(partition, others, needed, view)
        if found is not None and (best is None or found.ending or len(found.ask) > len(best.ask)):
            best = found
    if best is not None:
        return best
    if displaced is not None and view.replica_state(displaced) in (ReplicaState.COMPLETE, ReplicaState.UNHEARD):
        return Decision(wait=(displaced,))
    return None


def _by_quorum(partition: int, others: list[NodeId], needed: int, view: View) -> Decision | None:
    """Decide by ``needed`` complete sources among ``others``. Returns None if there cannot be so many."""
    if not others:
        return None
    needed -= sum(view.merged_complete(each) for each in others)
    if needed <= 0:
        return Decision(Ending.QUORUM)
    left = [each for each in others if not view.merged_complete(each)]
    able = [each for each in left if view.replica_state(each) is ReplicaState.COMPLETE]
    unheard = [each for each in left if view.replica_state(each) is ReplicaState.UNHEARD]
    if len(able) + len(unheard) < needed:
        return None
    here = [each for each in able if view.is_up(each)]
    turn = partition % len(here) if here else 0
    ask = (*here[turn:], *here[:turn])[:needed]
    return Decision(ask=ask, wait=tuple(each for each in (*able, *unheard) if each not in ask))


def _by_everyone(others: Owners, view: View) -> Decision:
    """Decide by the ``EVERYONE`` rule."""
    left = [each for each in others if not view.merged(each)]
    someone_complete = any(
        view.replica_state(each) is ReplicaState.COMPLETE or view.merged_complete(each) for each in others
    )
    ask = []
    for each in left:
        replica_state = view.replica_state(each)
        refreshed_first = replica_state is ReplicaState.STALE and someone_complete
        worth_asking = replica_state is ReplicaState.COMPLETE or (view.stalled and not refreshed_first)
        if view.is_up(each) and replica_state is not ReplicaState.UNHEARD and worth_asking:
            ask.append(each)
    if not left and (view.stalled or not others):
        return Decision(Ending.EVERYONE)
    if not left:
        return Decision(wait=others)
    return Decision(ask=tuple(ask), wait=tuple(each for each in left if each not in ask))
