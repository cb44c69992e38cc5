"""Decides from the members' settings whether writes wait for every healthy owner, and whether reads may rely on that.

Each node announces its ``cluster.local_reads`` in its TABLE messages. Writes wait as soon as *any* member has the
setting, and reads are local only while *no* member lacks it. A rolling restart therefore begins the waiting before the
first local read, and ends it after the last, without a timer.

A member that this node has not heard from, because it is down, does not prevent local reads if it has the protocol
version. It will hear of the setting before it coordinates anything.
"""

from collections.abc import Collection

import attrs

from dynacache.types import NodeId


@attrs.frozen
class Agreement:
    """What follows from the settings that a node knows."""

    awaits_all_owners: bool = False
    is_on: bool = False
    prevented_by: tuple[NodeId, ...] = ()
    """The members that are known to lack the setting."""

    @property
    def is_known(self) -> bool:
        """False on a node that has the setting, and has yet to hear from the others."""
        return self.is_on or bool(self.prevented_by)

    def report(self) -> dict[str, object]:
        """Return the part of the report ``status``."""
        return {"on": self.is_on, "requested": self.awaits_all_owners, "prevented_by": list(self.prevented_by)}


@attrs.define(eq=False)
class LocalReadSettings:
    """The settings that this node and its peers have announced."""

    node_id: NodeId
    is_set_here: bool
    _is_set: dict[NodeId, bool] = attrs.field(factory=dict)

    def announced(self, peer: NodeId, is_set: bool) -> None:
        """Record a peer's setting."""
        self._is_set[peer] = is_set

    def agreement(self, peers: Collection[NodeId]) -> Agreement:
        """Return the agreement among this node and ``peers``."""
        heard = {peer: self._is_set[peer] for peer in peers if peer in self._is_set}
        settings = {self.node_id: self.is_set_here, **heard}
        lacking = tuple(sorted(member for member, is_set in settings.items() if not is_set))
        knows_cluster = bool(heard) or not peers
        return Agreement(
            awaits_all_owners=any(settings.values()),
            is_on=knows_cluster and not lacking,
            prevented_by=lacking,
        )
