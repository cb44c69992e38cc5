"""The true reads and misses of a node, to check its hot-key and miss reports against.

Reads are counted as they arrive, before sampling, and halved whenever the node halves its own counts. They are counted
at the node because a forwarded request is a read where the client sent it, and a miss where it was answered.
"""

from collections import Counter

import attrs

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.namespaces.names import without_factor
from dynacache.common.wire.messages import CALL, GET
from dynacache.core.events import Message
from dynacache.core.node import Node
from dynacache.core.runtime.misses import MISSED_IN_TRANSACTION, Miss

from ..recording.evidence import NodeReport


def reads_collection(message: Message) -> bool:
    """Return whether a request is a read-only collection call."""
    return message[0] == CALL and not OPERATIONS[message[3]].writes


@attrs.define(eq=False, repr=False)
class Counts:
    """The true counts of one process."""

    node: Node
    halved_s: float
    """When the read counts were last halved."""
    missed: Counter[tuple[bytes, int]] = attrs.field(factory=Counter)
    """By key and reason."""
    read: Counter[bytes] = attrs.field(factory=Counter)
    missed_in_transactions: int = 0
    reads: int = 0
    requests: int = 0
    window_s: float = 0.0
    """The period that the reads before ``halved_s`` represent."""

    def add_requests(self, messages: list[Message]) -> None:
        """Count a client's batch."""
        read = [message[2] for message in messages if message[0] == GET or reads_collection(message)]
        self.requests += len(messages)
        self.reads += len(read)
        self.read.update(read)

    def add_misses(self, misses: list[Miss]) -> None:
        """Count a turn's misses."""
        self.missed.update((without_factor(miss[0]), miss[3]) for miss in misses)
        in_transaction = {self.node.turn.node_id: MISSED_IN_TRANSACTION}
        self.missed_in_transactions += sum(answers == in_transaction for *_, answers in misses)

    def halve(self) -> None:
        """Halve the read counts."""
        now_s = self.node.turn.now_s
        self.window_s = (self.window_s + now_s - self.halved_s) / 2
        self.halved_s = now_s
        self.read = Counter({key: count >> 1 for key, count in self.read.items()})
        self.reads >>= 1

    def report(self, node_id: str) -> NodeReport:
        """Return the node's reports and the true counts."""
        node = self.node
        return NodeReport(
            node_id=node_id,
            incarnation=node.local.issuer.incarnation,
            misses=node.sampling.misses(),
            hot=node.sampling.hot(),
            missed=dict(self.missed),
            read=dict(self.read),
            reads=self.reads,
            requests=self.requests,
            window_s=self.window_s + node.turn.now_s - self.halved_s,
            abandoned=node.forwarder.abandoned,
            missed_in_transactions=self.missed_in_transactions,
        )


def follow(node: Node) -> Counts:
    """Count what happens at a node from its start on."""
    counts = Counts(node, node.sampling.hot_keys.started_s)
    node.sampling.on_requests, node.sampling.on_misses = counts.add_requests, counts.add_misses
    node.sampling.hot_keys.on_halved = counts.halve
    return counts
