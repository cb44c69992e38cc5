"""Keeps the acceptors in step with the ring.

The acceptors of one epoch agree on the next configuration in the *root* register. That configuration is joint. Reading
every register in it copies them all to the new members, and then the previous ones are dropped. The reachable member
with the lowest name does this work, but any number of nodes could do it safely at once.

A member that is merely down keeps its place. It is replaced when it leaves, is removed, or returns without its data,
and when another node spreads the acceptors better (``selection``).
"""

from typing import Any, Final

import attrs
import msgpack

from dynacache.common.placement.table import MemberState
from dynacache.core.strong.acceptor import END
from dynacache.core.strong.configuration import Configuration, Member
from dynacache.core.strong.group import Group
from dynacache.core.strong.proposer import Proposer
from dynacache.core.strong.selection import choose_members
from dynacache.core.strong.walks import Walk
from dynacache.errors import DynacacheError, InvalidRequest
from dynacache.types import NodeId

_ROOT: Final = b""
_INTERVAL_S: Final = 0.25
_ELIGIBLE: Final = frozenset({MemberState.NORMAL, MemberState.SETTLING})
_KEPT: Final = _ELIGIBLE | {MemberState.JOINING, MemberState.LEAVING}
"""A member that seems to be joining has already joined, and one that is leaving may yet turn back."""


@attrs.define(eq=False)
class Reconfiguration:
    """Creates the first configuration and changes it."""

    group: Group
    proposer: Proposer
    _is_busy: bool = attrs.field(default=False, init=False)
    _transfer: tuple[int, Walk] | None = attrs.field(default=None, init=False)
    _patience_s: float = attrs.field(default=0.0, init=False)

    def __attrs_post_init__(self) -> None:
        self.group.changed.append(self._soon)

    @property
    def is_leading(self) -> bool:
        """Whether this node does the background work."""
        return next(iter(self._candidates()), None) == self.group.cluster.node_id

    def pending(self) -> str | None:
        """Return what keeps the acceptors from matching the ring, or None."""
        configuration = self.group.configuration
        if configuration is None:
            return None
        if reason := self.group.why_unavailable():
            return f"strong namespaces and locks are unavailable: {reason}"
        if configuration.previous or self._wanted(configuration) != configuration.members:
            return "the acceptors of strong namespaces and locks are being changed"
        return None

    def is_needed(self) -> bool:
        """Return whether this node is an acceptor, and so must not leave yet."""
        configuration = self.group.configuration
        acceptor = self.group.acceptor
        return configuration is not None and configuration.member(acceptor.node_id, acceptor.generation) is not None

    def node_ids(self) -> list[NodeId]:
        """Return the nodes that are acceptors, including those that are being replaced."""
        configuration = self.group.configuration
        return [] if configuration is None else [each.node_id for each in configuration.everyone]

    def awaiting_copy(self) -> list[NodeId]:
        """Return the other reachable acceptors to be, while a change of the acceptors needs this node's registers."""
        configuration = self.group.configuration
        if configuration is None or not self.is_needed() or self.group.why_unavailable() or not self.pending():
            return []
        return [each.node_id for each in self._wanted(configuration) if self.group.cluster.links.usable(each.node_id)]

    def reset(self) -> dict[str, Any]:
        """Start again with the reachable nodes and what the surviving acceptors hold. Raises ``InvalidRequest``."""
        group = self.group
        configuration = self.group.configuration
        if configuration is None or not group.why_unavailable():
            raise InvalidRequest("strong reset: refused, because this node does not lack a majority of the acceptors")
        reachable = group.reachable()
        entries = group.table().entries
        survivors = tuple(each for each in configuration.everyone if reachable.get(each.node_id) == each.generation)
        candidates = self._candidates() or {group.cluster.node_id: group.acceptor.generation}
        # The time outranks every epoch that the missing acceptors can have reached among themselves.
        epoch = max(group.turn.timestamp(), configuration.epoch + 3)
        kept = [each for each in survivors if each in configuration.members and each.node_id in candidates]
        members = choose_members(kept, candidates, entries, epoch, keeps_present=True)
        members = tuple(configuration.member(*each[:2]) or each for each in members)
        group.turn.note("strong.reset", "warning", survivors=[each.node_id for each in survivors])
        group.adopt(Configuration(epoch, members, survivors))
        return {"survivors": [each.node_id for each in survivors]}

    def _soon(self) -> None:
        self.group.turn.call_at(self.group.turn.now_s, self._tick)

    def _tick(self) -> None:
        group = self.group
        group.turn.call_at(group.turn.now_s + _INTERVAL_S, self._tick)
        group.announce()
        if self._is_busy or not self.is_leading:
            return
        configuration = group.configuration
        if configuration is None:
            self._create()
        elif group.why_unavailable():
            return
        elif configuration.previous:
            self._copy(configuration)
        elif (wanted := self._wanted(configuration)) != configuration.members:
            proposal = Configuration(configuration.epoch + 1, wanted, configuration.members)
            if proposal.is_quorum(group.connections(proposal).values(), group.lost):
                self._propose(configuration, proposal)

    def _candidates(self) -> dict[NodeId, int]:
        """Return the generations of the reachable nodes that may become acceptors, by name in order."""
        return {name: generation for name, generation in self.group.reachable().items() if self._is_eligible(name)}

    def _is_eligible(self, name: NodeId, states: frozenset[MemberState] = _ELIGIBLE) -> bool:
        entry = self.group.table().entries.get(name)
        return entry is not None and entry.state in states and not entry.removal

    def _wanted(self, configuration: Configuration) -> tuple[Member, ...]:
        group = self.group
        members = configuration.members
        kept = [each for each in members if each not in group.lost and self._is_eligible(each.node_id, _KEPT)]
        return self._choose(kept, configuration.epoch + 1) or members

    def _choose(self, present: list[Member], epoch: int) -> tuple[Member, ...]:
        group = self.group
        return choose_members(present, self._candidates(), group.table().entries, epoch, keeps_present=False)

    def _create(self) -> None:
        """Propose the first configuration, after a short wait for the status of every node that is up."""
        group = self.group
        reachable = group.reachable()
        entries = group.table().entries
        self._patience_s = self._patience_s or group.turn.now_s + _INTERVAL_S
        is_complete = all(name in reachable for name in entries if group.cluster.links.usable(name))
        if group.may_create(reachable) and (is_complete or group.turn.now_s >= self._patience_s):
            asked = Configuration(0, tuple(Member(name, generation, 0) for name, generation in reachable.items()))
            self._propose(asked, Configuration(1, self._choose([], 1)))

    def _propose(self, current: Configuration, proposal: Configuration) -> None:
        def choose(state: bytes) -> bytes:
            is_taken = state and msgpack.unpackb(state)[0] == proposal.epoch
            return state if is_taken else msgpack.packb(proposal.to_wire())

        def finished(_: bytes, states: dict[bytes, bytes]) -> None:
            self._is_busy = False
            if states:
                self.group.adopt(Configuration.from_wire(msgpack.unpackb(states[_ROOT])))

        self._is_busy = True
        self.group.agree(current, [_ROOT], choose, finished, needs_everyone=current.epoch == 0)

    def _copy(self, joint: Configuration) -> None:
        """Read the next page of registers. A read succeeds only once a quorum has accepted it in this epoch."""
        if self._transfer is None or self._transfer[0] != joint.epoch:
            self._transfer = joint.epoch, Walk(self.proposer, _ROOT, END, live_only=False)
        walk = self._transfer[1]

        def finished(error: DynacacheError | None) -> None:
            self._is_busy = False
            if walk.is_finished:
                self.group.adopt(Configuration(joint.epoch + 1, joint.members))
            elif error is None:
                self._soon()

        self._is_busy = True
        walk.step(finished)
