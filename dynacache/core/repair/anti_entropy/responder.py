"""The responder of anti-entropy: handlers for COMPARE, ENTRIES and RECORDS.

It keeps no session state, so a dead initiator or a ring change leaves nothing to clean up. A warming replica is never
compared, and a stale one responds only to a stale initiator. A former owner may push records, but receives none.

Replies wait for the rate limit. Each initiator has only one request in flight, so few can wait.
"""

from collections import deque
from collections.abc import Mapping
from itertools import islice
from typing import Any

import attrs
from pyroaring import BitMap

from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.common.wire.messages import COMPARE, ENTRIES, GROUP_LIMIT_KEYS, RECORDS
from dynacache.common.wire.peers import Compare, CompareReply, Differences, Entries, Records, RecordsAck
from dynacache.common.wire.rows import build, unpack
from dynacache.core.events import ConnectionId, Message
from dynacache.core.repair.anti_entropy.context import AntiEntropyContext, size_of
from dynacache.core.repair.anti_entropy.differences import unpack_entries
from dynacache.core.repair.anti_entropy.leaf_repair import (
    LEAVES_LIMIT,
    LISTED_LIMIT,
    MESSAGE_LIMIT_BYTES,
    SCAN_LIMIT,
    WANTED_LIMIT,
)
from dynacache.core.repair.anti_entropy.listing import Budget, Listing
from dynacache.core.repair.anti_entropy.peer import PeerView
from dynacache.core.repair.anti_entropy.session import DIRECT_LIMIT, NODES_LIMIT, NOT_NOW, OTHER_SET, WAS_COMPARED
from dynacache.core.repair.anti_entropy.tree_nodes import PREFIX_BITS, TOP, pack_numbers, unpack_numbers
from dynacache.core.repair.ports import Handler
from dynacache.core.repair.replica_state import unpack_partitions
from dynacache.core.storage.changes import Repair
from dynacache.core.versioning.records import packed
from dynacache.errors import DynacacheError
from dynacache.types import NodeId

_Body = dict[str, Any]
"""The fields of a COMPARED after its outcome."""

_NOTHING: _Body = {"positions": b"", "digests": b"", "levels": [], "changed": None}


@attrs.define(eq=False)
class Responder:
    """Answers the requests of initiators."""

    context: AntiEntropyContext
    waiting: deque[tuple[ConnectionId, Message]] = attrs.field(factory=deque)
    """Replies that wait for the rate limit."""

    @property
    def handlers(self) -> Mapping[int, Handler]:
        return {COMPARE: self.compare, ENTRIES: self.entries, RECORDS: self.records}

    # COMPARE

    def compare(self, connection: ConnectionId, node_id: NodeId, message: Message) -> None:
        """Report which of the initiator's digests differ from ours."""
        context = self.context
        engine = context.engine
        forest = context.forest
        request = unpack(Compare, message)
        nodes = list(unpack_numbers("I", request.nodes, NODES_LIMIT))
        digests = unpack_numbers("Q", request.expected, NODES_LIMIT)
        if len(nodes) != len(digests) or not all(map(forest.is_node, nodes)):
            raise ValueError("compare: nodes and digests do not fit each other")
        view = context.peers.get(node_id) or PeerView(node_id, forest)
        is_swept = engine.cleanup.sweep(context.port.now_ms)
        context.absorb()
        context.take_state(view, request.state)
        left_out = unpack_partitions(request.excluded, context.port.placement.numbers_end)
        if nodes[:1] == [TOP]:
            self._yield_turn(view)
        outcome = WAS_COMPARED
        body = _NOTHING
        if not is_swept:
            outcome = NOT_NOW
        elif not self._comparable(view, nodes, left_out):
            outcome = OTHER_SET
        else:
            body = self._compared(view, nodes, digests, milliseconds(request.clock))
        answer = build(
            CompareReply,
            request_id=request.request_id,
            clock=context.port.hybrid,
            state=context.state_for(view),
            outcome=outcome,
            **body,
        )
        self._reply(connection, message, answer)

    def _compared(self, view: PeerView, nodes: list[int], digests: Any, at_ms: int) -> _Body:
        context = self.context
        forest = context.forest
        engine = context.engine
        comparable = view.shared - context.excluded(view)
        deeper: dict[int, int] = {}
        for node in nodes:
            level = forest.level(node)
            if level > 0 and level > (own := engine.trees.level(forest.partition(node))):
                deeper[forest.partition(node)] = own
        indexes = [
            index
            for index, node in enumerate(nodes)
            if forest.level(node) <= 0 or forest.level(node) <= deeper.get(forest.partition(node), PREFIX_BITS)
        ]
        ours = context.digests([nodes[index] for index in indexes], comparable)
        unequal = [(index, our) for index, our in zip(indexes, ours, strict=True) if our != digests[index]]
        differing = {index for index, _ in unequal}
        equal = [nodes[index] for index in indexes if index not in differing]
        view.clear(equal, comparable, asked=False)
        self._record_equal(view, equal, comparable, at_ms)
        dirty = None
        if nodes == [TOP] and unequal and not context.patrolled(view):  # with watermarks, a round always walks
            leaves = list(islice(forest.leaves(view.dirty, comparable, engine.trees.level), DIRECT_LIMIT + 1))
            dirty = pack_numbers("I", leaves) if len(leaves) <= DIRECT_LIMIT else None
        partitions = sorted({forest.partition(nodes[index]) for index in differing if forest.level(nodes[index]) > 0})
        sizes = [[each, count] for each in partitions if (count := engine.store.count_of(each)) > LISTED_LIMIT]
        body: _Body = {
            "positions": pack_numbers("H", [index for index, _ in unequal]),
            "digests": pack_numbers("Q", [our for _, our in unequal]),
            "levels": [[partition, level] for partition, level in deeper.items()],
            "changed": dirty,
        }
        if sizes:
            body["sizes"] = sizes
        return body

    def _record_equal(self, view: PeerView, nodes: list[int], comparable: BitMap, at_ms: int) -> None:
        """Record equal partitions. Two equal stale replicas both become complete."""
        context = self.context
        forest = context.forest
        engine = context.engine
        for node in nodes:
            level = forest.level(node)
            if level > 0:
                continue
            first, end = forest.partitions(node)
            agreed = comparable & BitMap(range(first, end)) if level else comparable & BitMap([first])
            context.sync.synced_all(agreed, at_ms)
            view.note_compared(agreed, at_ms)
            context.visited(agreed)
            if not level and first in engine.stale and first in view.stale and context.is_informed(view):
                engine.stale.discard(first)
                context.sync.completed(first, at_ms)

    def _comparable(self, view: PeerView, nodes: list[int], left_out: BitMap) -> bool:
        """Return whether both sides mean the same partitions and may compare them."""
        context = self.context
        forest = context.forest
        for node in nodes:
            if forest.level(node) >= 0:
                if not self._may_meet(view, forest.partition(node)):
                    return False
            elif left_out != context.excluded(view) or not view.shared:
                return False
        return True

    def _may_meet(self, view: PeerView, partition: int) -> bool:
        """Return whether a partition may be compared with the initiator's, or is being handed over to us."""
        context = self.context
        engine = context.engine
        if partition not in view.shared:
            return partition in context.owned
        if partition in engine.warming or partition in view.warming:
            return False
        return partition not in engine.stale or partition in view.stale

    def _yield_turn(self, view: PeerView) -> None:
        """Let our next session follow in one interval, because peers take turns.

        Only the initiator catches up a stale replica, repairs its doubts and finds work for its patrol.
        """
        context = self.context
        context.counters.answered += 1
        if not view.requested and not view.walk and context.engine.stale.isdisjoint(view.shared):
            jitter = 0.9 + 0.2 * context.port.random.random()
            turn_s = context.port.now_s + context.settings.exchange_interval_s * jitter * 2**view.refusals
            view.due_s = min(view.due_s, turn_s) if view.doubts or context.patrolled(view) else turn_s

    # ENTRIES

    def entries(self, connection: ConnectionId, node_id: NodeId, message: Message) -> None:
        """Report the differing entries of some leaves."""
        context = self.context
        request = unpack(Entries, message)
        multiplier = request.multiplier
        questions = request.partitions
        if not isinstance(questions, list) or len(questions) > SCAN_LIMIT:
            raise ValueError(f"entries: got {questions!r:.80}, expected at most {SCAN_LIMIT} partitions")
        if type(multiplier) is not int or not multiplier & 1 or not 0 < multiplier < 1 << 64:
            raise ValueError(f"entries: got {multiplier!r:.40}, expected an odd number of 64 bits")
        view = context.peers.get(node_id) or PeerView(node_id, context.forest)
        budget = Budget(min(MESSAGE_LIMIT_BYTES, context.pace.bytes_per_s))
        listings: list[Listing] = []
        later: list[int] = []
        leaves_left = LEAVES_LIMIT
        for partition, level, packed_leaves, packed_counts, packed_tags in questions:
            leaves = list(unpack_numbers("H", packed_leaves, leaves_left))
            leaves_left -= len(leaves)
            counts = unpack_numbers("I", packed_counts, LEAVES_LIMIT)
            tags = unpack_numbers("I", packed_tags, len(packed_tags))
            self._check_leaves(partition, level, leaves)
            if self._may_meet(view, partition):
                listing = Listing(context, partition, level)
                listing.compare(leaves, counts, tags, multiplier, budget)
                listings.append(listing)
            else:
                later += [context.forest.node(partition, level, leaf) for leaf in leaves]
        answer = build(
            Differences,
            request_id=request.request_id,
            clock=context.port.hybrid,
            room=True,
            partitions=[listing.fields() for listing in listings],
            later=pack_numbers("I", later),
            cut_short=pack_numbers("I", [node for listing in listings for node in listing.more]),
            watermarks=[context.engine.absence.watermark(listing.partition) for listing in listings],
        )
        self._reply(connection, message, answer)

    def _check_leaves(self, partition: object, level: object, leaves: list[int]) -> None:
        if type(partition) is not int or not self.context.port.placement.has(partition):
            raise ValueError(f"entries: got partition {partition!r:.40}, expected one that there is")
        if type(level) is not int or not 0 <= level <= PREFIX_BITS or any(leaf >> level for leaf in leaves):
            raise ValueError(f"entries: got level {level!r:.40}, expected 0 to {PREFIX_BITS} and leaves that fit it")

    # RECORDS

    def records(self, connection: ConnectionId, node_id: NodeId, message: Message) -> None:
        """Merge records and store ghosts. Reply with the requested records, and merged ones that differ."""
        context = self.context
        request = unpack(Records, message)
        payload = request.payload
        wanted = request.wanted
        if not isinstance(payload, list) or len(payload) & 1 or len(payload) > 2 * GROUP_LIMIT_KEYS:
            raise ValueError(f"records: got {payload!r:.80}, expected keys and records in turn")
        if not isinstance(wanted, list) or len(wanted) > WANTED_LIMIT or not all(type(key) is bytes for key in wanted):
            raise ValueError(f"records: got {wanted!r:.80}, expected at most {WANTED_LIMIT} keys")
        view = context.peers.get(node_id) or PeerView(node_id, context.forest)
        self._follow_orders(view, request.orders)
        budget = Budget(min(MESSAGE_LIMIT_BYTES, context.pace.bytes_per_s))
        outgoing: list[bytes] = []
        with context.engine.store.hooks.repairing(Repair.ANTI_ENTROPY, node_id):
            exceptions = self._merge(view, payload, budget, outgoing)
        served = self._serve_requested(view, wanted, budget, outgoing)
        answer = build(
            RecordsAck,
            request_id=request.request_id,
            clock=context.port.hybrid,
            exceptions=exceptions or None,
            payload=outgoing,
            served=served,
        )
        self._reply(connection, message, answer)

    def _merge(self, view: PeerView, payload: list[object], budget: Budget, outgoing: list[bytes]) -> list[list[int]]:
        """Merge records, and return [position, error code] for each refused one.

        A merged record that does not fit in the reply is left to the next session.
        """
        context = self.context
        exceptions: list[list[int]] = []
        for index in range(0, len(payload), 2):
            try:
                partition, key, back = context.take(payload[index], payload[index + 1])
            except DynacacheError as error:
                context.counters.refused += 1
                exceptions.append([index >> 1, error.code])
                continue
            if back is not None and partition in view.shared and budget.admits(len(key) + len(back)):
                outgoing += (key, back)
                context.counters.records_sent += 1
        return exceptions

    def _serve_requested(self, view: PeerView, wanted: list[bytes], budget: Budget, outgoing: list[bytes]) -> int:
        """Add the requested records in order while they fit, and return how many keys were served.

        A key that is gone or may no longer be compared counts as served.
        """
        context = self.context
        for served, key in enumerate(wanted):
            partition = partition_of_key(key, context.port.placement.shift)
            record = None if context.is_in_transaction(key) else context.engine.peek(partition, key)
            if record is None or partition not in view.shared or not self._may_meet(view, partition):
                continue
            if not budget.admits(len(key) + packed.unpacked_bytes(record)):
                return served
            outgoing += (key, packed.wire(record))
            context.counters.records_sent += 1
        return len(wanted)

    def _follow_orders(self, view: PeerView, orders: object) -> None:
        """Evict the values that the initiator knows to be outdated, and store the ghosts that it sends."""
        if not isinstance(orders, list) or len(orders) > SCAN_LIMIT:
            raise ValueError(f"records: got {orders!r:.80}, expected at most {SCAN_LIMIT} partitions")
        decoded = [(partition, unpack_entries(ghosts), self._successors(each)) for partition, ghosts, each in orders]
        for partition, entries, successors in decoded:
            self._check_leaves(partition, 0, [])
            if self._may_meet(view, partition):
                self.context.evict_outdated(partition, successors)
                self.context.remember(partition, entries)

    def _successors(self, field: object) -> dict[int, int]:
        """Decode timestamps by fingerprint."""
        numbers = unpack_numbers("Q", field, MESSAGE_LIMIT_BYTES)
        return dict(zip(numbers[::2], numbers[1::2], strict=True))

    # Sending

    def tick(self) -> None:
        """Send replies that waited for the rate limit."""
        context = self.context
        while self.waiting and context.pace.room_bytes(context.port.now_s):
            self._send(*self.waiting.popleft())

    def next_due_s(self) -> float:
        return self.context.pace.bytes_ready_s(self.context.port.now_s) if self.waiting else float("inf")

    def _reply(self, connection: ConnectionId, question: Message, answer: Message) -> None:
        context = self.context
        received = size_of(question)
        context.counters.bytes_received += received
        context.pace.moved(received, context.port.now_s)
        if self.waiting or not context.pace.room_bytes(context.port.now_s):
            self.waiting.append((connection, answer))
        else:
            self._send(connection, answer)

    def _send(self, connection: ConnectionId, answer: Message) -> None:
        context = self.context
        sent = size_of(answer)
        context.counters.bytes_sent += sent
        context.pace.moved(sent, context.port.now_s)
        context.port.reply(connection, answer)
