"""Encodes, counts and sends a node's output.

As in the server, a shared message is encoded once and follows each connection's own messages. Messages between
nodes are counted for I11 and the capacity model. Replies to clients are counted only in bytes.
"""

from collections.abc import Iterable
from typing import Any

from dynacache.common.wire import messages as wire
from dynacache.common.wire.codec import frame_of_messages, frame_of_packed, pack_message
from dynacache.common.wire.control import CONTROL
from dynacache.common.wire.peers import PEERS, ForwardReply, Records
from dynacache.common.wire.replies import REPLIES
from dynacache.common.wire.rows import unpack
from dynacache.core.events import Effects
from dynacache.core.node.core import Node

from .connections import Connection, Connections
from .network import Address, Network
from .recorder import Recorder

NAMES = {
    getattr(wire, name): name
    for name in (
        *("WRITE", "WRITE_ACK", "READ", "READ_REPLY", "FORWARD", "FORWARD_REPLY"),
        *("STALE_TABLE", "TABLE", "MEMBERSHIP", "BIRTH", "FENCE", "FENCED", "PULL", "PAGE", "CLOCK", "CLOCKED"),
        *("COMPARE", "COMPARED", "ENTRIES", "DIFFERENCES", "RECORDS"),
        *("CATALOGUE", "CATALOGUE_TAKEN", "CATALOGUE_PULL", "CATALOGUE_PAGE", "TOUCHED", "LAG", "LAG_REPLY"),
    )
}

LONGEST = {kind: 1 + max(len(row.fields) for row in rows) for kind, rows in (PEERS | REPLIES | CONTROL).items()}
"""The declared length of each kind of message."""


def require_declared(messages: Iterable[Any]) -> None:
    """Fail if a node sends a field that the row of its message lacks."""
    for message in messages:
        if len(message) > LONGEST[message[0]]:
            raise AssertionError(
                f"message {message[0]} is longer than its row in dynacache.common.wire: {message!r:.200}"
            )
        if message[0] == wire.FORWARD_REPLY:
            require_declared(unpack(ForwardReply, message).replies)


def _has_only_ghosts(records: Records) -> bool:
    return not (records.payload or records.wanted)


def count_messages(recorder: Recorder, connection: Connection | None, messages: Iterable[Any]) -> None:
    """Count messages that leave for a peer."""
    if connection is None or connection.name == "client":
        return
    counts = recorder.messages
    for message in messages:
        has_only_ghosts = message[0] == wire.RECORDS and _has_only_ghosts(unpack(Records, message))
        counts["GHOSTS" if has_only_ghosts else NAMES.get(message[0], "OTHER")] += 1


def send_effects(
    name: str, address: Address, connections: Connections, network: Network, recorder: Recorder, effects: Effects
) -> None:
    """Send one turn's messages and datagrams."""
    by_number, send = connections.by_number, network.send
    sends = effects.sends
    for messages in sends.values():
        require_declared(messages)
    if effects.shared:
        require_declared(message for _, message in effects.shared)
        chunks_of: dict[int, list[bytes]] = {}
        for numbers, message in effects.shared:
            packed = pack_message(message)
            for number in numbers:
                if number in by_number and by_number[number].dialect is not None:
                    continue  # it has no use for a topology
                chunks = chunks_of.get(number)
                if chunks is None:
                    own = sends.pop(number, None) or ()
                    chunks = chunks_of[number] = [pack_message(each) for each in own]
                    count_messages(recorder, by_number.get(number), own)
                chunks.append(packed)
                count_messages(recorder, by_number.get(number), (message,))
        for number, chunks in chunks_of.items():
            connection = by_number.get(number)
            if connection is not None:
                data = frame_of_packed(chunks, len(chunks))
                recorder.wire_bytes[connection.name] += len(data)
                send(connection.end, data)
    for number, messages in sends.items():
        connection = by_number.get(number)
        if connection is not None and connection.dialect is not None:
            connection.dialect.reply(messages)
        elif connection is not None:
            count_messages(recorder, connection, messages)
            data = frame_of_messages(messages)
            recorder.wire_bytes[connection.name] += len(data)
            send(connection.end, data)
    for payload, target in effects.datagrams:
        recorder.messages["DATAGRAM"] += 1
        recorder.wire_bytes["datagram"] += len(payload)
        network.datagram(name, address, payload, target)


def repair_spent(nodes: Iterable[Node]) -> dict[str, int]:
    """Return what repair has cost and found at these nodes since they began."""
    counters = [node.anti_entropy.context.counters for node in nodes]
    return {
        "repair_bytes": sum(each.bytes_sent for each in counters),
        "differences": sum(each.differences for each in counters),
        "forgotten": sum(each.forgotten_differences for each in counters),
        "exchanges": sum(each.exchanges for each in counters),
    }
