"""The set of acceptors, and what counts as a quorum of them.

Configurations are numbered by epoch. A change takes two epochs: in the first, a joint one, every request needs a quorum
of both the previous and the new members.
"""

from collections.abc import Collection
from typing import Any, Final, NamedTuple

import attrs

from dynacache.types import NodeId

MEMBERS_LIMIT: Final = 5
"""The most acceptors. Each one stores every register."""


class Member(NamedTuple):
    """One acceptor. A node that has lost its registers has a new ``generation``, and is another acceptor."""

    node_id: NodeId
    generation: int
    since: int
    """The epoch in which it was added. An acceptor that is added again must not use what it held before."""


@attrs.frozen
class Configuration:
    """The acceptors of one epoch. Epoch 0 stands for the nodes that agree on the first configuration."""

    epoch: int
    members: tuple[Member, ...]
    previous: tuple[Member, ...] = ()
    everyone: tuple[Member, ...] = attrs.field(init=False, eq=False)

    @everyone.default
    def _everyone(self) -> tuple[Member, ...]:
        return tuple(dict.fromkeys((*self.members, *self.previous)))

    def is_quorum(self, answered: Collection[Member], lost: Collection[Member]) -> bool:
        """Return whether these acceptors are enough. ``lost`` had been replaced before the others were asked."""
        if not _is_majority(self.members, answered, lost):
            return False
        return not self.previous or _is_majority(self.previous, answered, lost)

    def member(self, node_id: NodeId, generation: int) -> Member | None:
        """Return the acceptor with this identity, if it belongs to the configuration."""
        return next((each for each in self.everyone if each[:2] == (node_id, generation)), None)

    def to_wire(self) -> list[Any]:
        """Return the form that is sent and stored."""
        return [self.epoch, list(map(list, self.members)), list(map(list, self.previous))]

    @classmethod
    def from_wire(cls, wire: Any) -> "Configuration":
        """Parse the result of ``to_wire``. Raises ``ValueError`` or ``TypeError``."""
        epoch, members, previous = wire
        parsed = cls(epoch, tuple(Member(*each) for each in members), tuple(Member(*each) for each in previous))
        is_typed = type(epoch) is int and all(tuple(map(type, each)) == (str, int, int) for each in parsed.everyone)
        if not is_typed or not 0 < epoch < 2**63 or not 0 < len(members) <= MEMBERS_LIMIT:
            raise ValueError("malformed configuration of acceptors")
        return parsed


def _is_majority(members: tuple[Member, ...], answered: Collection[Member], lost: Collection[Member]) -> bool:
    """Half is enough if the other half can never answer again, because it still intersects every quorum.

    This lets a cluster of two nodes survive a restart without a data directory.
    """
    count = len([each for each in members if each in answered])
    if 2 * count == len(members):
        return all(each in answered or each in lost for each in members)
    return 2 * count > len(members)
