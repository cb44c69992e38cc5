"""What a node tells of its hot keys and misses, and beside it what clients really asked of it.

What: ``Counts`` keeps, for the life of one process, every read that a client sent there and every miss that was told
from there; ``follow`` has the node's own parts tell of them, and ``report`` puts them beside the node's two reports.

Invariant: a node is not asked for what it is judged by. What is read is counted as it arrives, before anything of the
product looks at it; of what has weighed half in the node since, half counts here.

Why at the node and not at the clients: the tables of one node say what was asked of that node, and a request that was
sent on counts as a read where it was sent to, and as a miss where it was answered.
"""

from collections import Counter
from typing import Any

import attrs

from dynacache.datatypes.operations import OPERATIONS
from dynacache.events import Message
from dynacache.namespaces.names import without_factor
from dynacache.node import Node
from dynacache.wire.messages import CALL, GET

from ..recording.evidence import NodeReport
from .wrapping import Method, around

__all__ = ["Counts", "follow", "reads_collection"]


def reads_collection(message: Message) -> bool:
    """Tell whether a request asks something of a collection and changes nothing."""
    return message[0] == CALL and not OPERATIONS[message[3]].writes


@attrs.define(eq=False, repr=False)
class Counts:
    """The truth about one process."""

    node: Node
    halved_s: float
    """When everything that was read last began to weigh half."""
    missed: Counter[tuple[bytes, int]] = attrs.field(factory=Counter)
    """By key and reason."""
    read: Counter[bytes] = attrs.field(factory=Counter)
    reads: int = 0
    requests: int = 0
    window_s: float = 0.0
    """What the reads before ``halved_s`` stand for."""

    def halve(self) -> None:
        """Let everything read so far weigh half."""
        now_s = self.node.turn.now_s
        self.window_s = (self.window_s + now_s - self.halved_s) / 2
        self.halved_s = now_s
        self.read = Counter({key: count >> 1 for key, count in self.read.items()})
        self.reads >>= 1

    def report(self, node_id: str) -> NodeReport:
        """Return what the node tells now, and what is so."""
        node = self.node
        return NodeReport(
            node_id=node_id,
            incarnation=node.local.issuer.incarnation,
            misses=node.observed.misses(),
            hot=node.observed.hot(),
            missed=dict(self.missed),
            read=dict(self.read),
            reads=self.reads,
            requests=self.requests,
            window_s=self.window_s + node.turn.now_s - self.halved_s,
        )


def follow(node: Node) -> Counts:
    """Count what happens at a node from its start on."""
    counts = Counts(node, node.observed.hot_keys.started_s)

    @around(node.turn.misses, "settle")
    def settle(original: Method) -> Any:
        settled = original()
        counts.missed.update((without_factor(miss[0]), miss[3]) for miss in settled)
        return settled

    @around(node.observed, "sample")
    def sample(original: Method, messages: list[Message]) -> None:
        counts.requests += len(messages)
        read = [message[2] for message in messages if message[0] == GET or reads_collection(message)]
        counts.read.update(read)
        counts.reads += len(read)
        original(messages)

    @around(node.observed.hot_keys._table, "halve")
    def halve(original: Method) -> None:
        original()
        counts.halve()

    return counts
