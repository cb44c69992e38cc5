"""Tracks which members have confirmed this node's change and each removal, using FENCE requests.

A FENCED reply proves that the member held a table with our placement digest, and from now on refuses requests with an
older one. Gossip cannot prove that. Tables only grow, so the member permanently knows what our table held when we
*asked*. Confirmations of an entry are discarded as soon as the entry changes.
"""

from typing import Protocol

import attrs
from pyroaring import BitMap

from dynacache.common.placement.table import MemberEntry, MemberTable
from dynacache.common.wire.peers import Fence, Fenced, unnumbered
from dynacache.common.wire.positions import REQUEST_ID_AT
from dynacache.common.wire.rows import build, unpack
from dynacache.core.events import ConnectionId, Message
from dynacache.core.placement.ring_rules import IN_RING, blocking, removal_may_count, stalemate
from dynacache.core.repair.ports import RepairPort
from dynacache.core.repair.replica_state import pack_state, unpack_state
from dynacache.types import NodeId

ASK_INTERVAL_S = 1.0
"""The pause between two FENCE requests to one member."""

_ASK_TIMEOUT_MS = 2_000


class Copies(Protocol):
    """This node's incomplete replicas."""

    warming: BitMap
    stale: BitMap


@attrs.define(eq=False)
class _Question:
    """A pending FENCE, and what its reply will prove."""

    confirmations: "Confirmations"
    node_id: NodeId
    own: MemberEntry
    is_alone: bool
    removals: tuple[MemberEntry, ...]
    stalemate: tuple[MemberEntry, ...]

    def answered(self, message: Message) -> None:
        """Count the confirmation."""
        self.confirmations.answered(self, message)

    def failed(self) -> None:
        """Ask again after a timeout or a table mismatch."""
        self.confirmations.asked.pop(self.node_id, None)


@attrs.define(eq=False)
class Confirmations:
    """What other members have confirmed of our table. ``own`` is the entry that the confirmations are for."""

    port: RepairPort
    own: MemberEntry
    claims: set[NodeId] = attrs.field(factory=set)
    """Members that confirmed our change in a table with no other change."""
    confirmed: set[NodeId] = attrs.field(factory=set)
    """Members that confirmed our current entry."""
    incomplete: dict[NodeId, BitMap] = attrs.field(factory=dict)
    """The incomplete partitions that each of those last reported."""
    removals: dict[NodeId, tuple[MemberEntry, set[NodeId]]] = attrs.field(factory=dict)
    """For each member being removed: its entry, and the members that confirmed it."""
    stalemate: tuple[MemberEntry, ...] = ()
    """The result of ``ring_rules.stalemate``."""
    stalled: set[NodeId] = attrs.field(factory=set)
    """Members that confirmed the stalemate."""
    asked: dict[NodeId, float] = attrs.field(factory=dict)
    """When each member was last asked."""
    fences_sent: int = 0
    _followed: MemberTable | None = None

    def follow(self, table: MemberTable) -> None:
        """Discard the confirmations of changed entries, and add our own."""
        if table is self._followed:
            return
        self._followed = table
        node_id = self.port.node_id
        own = table.entries[node_id]
        if own != self.own:
            self.own = own
            self.claims.clear()
            self.confirmed.clear()
            self.incomplete.clear()
            self.asked.clear()
        self.confirmed.add(node_id)
        if not blocking(table, node_id):
            self.claims.add(node_id)
        removing = {entry.node_id: entry for entry in table.entries.values() if entry.removal in (1, 2)}
        kept = {name: each for name, each in self.removals.items() if removing.get(name) == each[0]}
        if len(kept) != len(removing):
            self.asked.clear()
        self.removals = {name: kept.get(name, (entry, set())) for name, entry in removing.items()}
        for entry, known in self.removals.values():
            if _counts(table, entry):
                known.add(node_id)
        stalled = stalemate(table) if removing else ()
        if stalled != self.stalemate:
            self.stalemate = stalled
            self.stalled = {node_id}

    def ask(self, table: MemberTable) -> None:
        """Ask every ring member that was not asked recently."""
        port = self.port
        is_alone = not blocking(table, port.node_id)
        removals = tuple(each for each, _ in self.removals.values() if _counts(table, each))
        for entry in table.entries.values():
            name = entry.node_id
            if name == port.node_id or entry.state not in IN_RING or not port.is_up(name):
                continue
            if port.now_s - self.asked.get(name, float("-inf")) < ASK_INTERVAL_S:
                continue
            self.asked[name] = port.now_s
            self.fences_sent += 1
            question = _Question(self, name, self.own, is_alone, removals, self.stalemate)
            port.ask(name, unnumbered(Fence, digest=port.digest), question, _ASK_TIMEOUT_MS)

    def answered(self, question: _Question, message: Message) -> None:
        """Count a reply for the table as it was when we asked. A malformed reply is ignored."""
        try:
            warming, stale = unpack_state(unpack(Fenced, message).state, self.port.placement.numbers_end)
        except (LookupError, TypeError, ValueError):
            return
        name = question.node_id
        if question.own == self.own:
            self.confirmed.add(name)
            self.incomplete[name] = warming | stale
            if question.is_alone:
                self.claims.add(name)
        for entry in question.removals:
            present = self.removals.get(entry.node_id)
            if present is not None and present[0] == entry:
                present[1].add(name)
        if question.stalemate == self.stalemate:
            self.stalled.add(name)

    def serve(self, connection: ConnectionId, message: Message, warming: BitMap, stale: BitMap) -> None:
        """Answer a FENCE whose digest matches ours."""
        state = pack_state(warming, stale)
        self.port.reply(
            connection, build(Fenced, request_id=message[REQUEST_ID_AT], clock=self.port.hybrid, state=state)
        )


def _counts(table: MemberTable, entry: MemberEntry) -> bool:
    return entry.removal == 2 or removal_may_count(table, entry)
