"""Records which repair mechanism has changed a replica, and the hints that hold only a key.

A mechanism that changes its own node's store encloses that in ``Hooks.repairing``. Read repair and hinted handoff also
change other nodes, by a WRITE that looks like any other. Their sender therefore reports the message, and the simulator
recognizes it when it arrives.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext

import attrs

from dynacache.common.namespaces.names import without_factor
from dynacache.common.wire.messages import WRITE
from dynacache.common.wire.positions import CLOCK_AT, REQUEST_ID_AT
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.events import ConnectionId, Message
from dynacache.core.node import Node
from dynacache.core.node.peer_messages import Peer
from dynacache.core.repair.hints.store import HintStore
from dynacache.core.runtime.routes import Route
from dynacache.core.storage.changes import Repair
from dynacache.types import Instant

from ..recording.history import KeyHint, StoreCause
from .recorder import Recorder


def observe_repairs(node_id: str, node: Node, recorder: Recorder) -> None:
    """Follow the repairs of a node that is already observed."""
    handle_write = node.peer_messages.handlers[WRITE]

    def sent(message: Message, repair: Repair) -> None:
        recorder.repair_writes[_identity(node_id, message)] = repair

    def received(connection: ConnectionId, peer: Peer, message: Message, now: Instant) -> None:
        with receiving(recorder, peer.node_id, message):
            handle_write(connection, peer, message, now)

    node.in_flight.on_repair = sent
    node.peer_messages.handlers[WRITE] = received
    node.local.__class__ = _ObservedStore  # several parts of the node already refer to this object
    _observe_key_hints(node_id, node.hints, recorder)


def receiving(recorder: Recorder, sender: str, message: Message) -> AbstractContextManager[None]:
    """Enclose the serving of a peer's message, in a turn or between turns."""
    repair = recorder.repair_writes.get(_identity(sender, message)) if message[0] == WRITE else None
    return nullcontext() if repair is None else attributed(recorder, repair, sender)


@contextmanager
def attributed(recorder: Recorder, repair: Repair | None, source: str) -> Iterator[None]:
    """Mark the merges in the block as the work of a mechanism. What they evict or invalidate keeps its own cause."""
    events = recorder.store_events
    begin = len(events)
    try:
        yield
    finally:
        for index, event in enumerate(events[begin:], begin):
            if event.cause is StoreCause.MERGE:
                events[index] = attrs.evolve(event, repair=repair, source=source)


class _ObservedStore(LocalStore):
    """A write that reads a quorum first repairs its coordinator. That is too frequent for a hook in real nodes."""

    __slots__ = ()

    def adopt(self, route: Route, partition: int, key: bytes, record: bytes) -> None:
        with self.store.store.hooks.repairing(Repair.READ):
            super().adopt(route, partition, key, record)


def _identity(sender: str, write: Message) -> tuple[str, int, int]:
    """A restarted node uses its request ids again, but at a later time."""
    return sender, write[REQUEST_ID_AT], write[CLOCK_AT]


def _observe_key_hints(node_id: str, hints: HintStore, recorder: Recorder) -> None:
    held = {(target, key) for target, key, hint in hints.items() if hint.by_key}
    on_merge = hints.on_merge
    on_drop = hints.on_drop
    assert on_merge is not None
    assert on_drop is not None

    def record(target: str, key: bytes, *, is_held: bool) -> None:
        hint = KeyHint(recorder.sequence, recorder.heap.now_s, node_id, target, without_factor(key), is_held)
        recorder.key_hints.append(hint)

    def stored(target: str, key: bytes) -> None:
        held.add((target, key))
        record(target, key, is_held=True)

    def copied(target: str, key: bytes, before: bytes | None, is_minted: bool, now_ms: int) -> None:
        held.discard((target, key))
        on_merge(target, key, before, is_minted, now_ms)

    def dropped(target: str, key: bytes, left: bytes | None, is_invalidated: bool) -> None:
        if (target, key) in held:
            held.remove((target, key))
            record(target, key, is_held=False)
        on_drop(target, key, left, is_invalidated)

    hints.on_key_only = stored
    hints.on_merge = copied
    hints.on_drop = dropped
