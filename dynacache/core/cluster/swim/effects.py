"""The effects that `Swim` returns. The driver performs them in order.

The protocol tolerates lost messages, so the driver reports no failures back.
"""

from __future__ import annotations

import enum

import attrs

from dynacache.core.cluster.swim.state import Address, Liveness, Member


@attrs.frozen
class SendDatagram:
    """Send `payload` as one UDP datagram to `address`."""

    address: Address
    payload: bytes


@attrs.frozen
class SendStream:
    """Send `payload` over TCP, for the peer's `Swim.handle_stream`.

    `address` is None in a reply to a peer of unknown address, and `node_id` is None for a seed of unknown id.
    """

    node_id: str | None
    address: Address | None
    payload: list[object]


@attrs.frozen
class MemberChanged:
    """A member's record changed in more than its incarnation. `previous_state` is None for a new member.

    It is also issued when this node raises its own generation, which must then be stored.
    """

    member: Member
    previous_state: Liveness | None


@attrs.frozen
class NameConflict:
    """Another live process has won our node id. This one is now silent and must shut down."""

    winner: Member


@attrs.frozen
class LagReported:
    """A member says that this node has missed one of its writes."""

    sender_id: str


class NoteKind(enum.Enum):
    """Events to count or log."""

    MEMBERS_LIMIT_REACHED = "members_limit_reached"
    MEMBER_FORGOTTEN = "member_forgotten"
    PACKET_REJECTED = "packet_rejected"
    PAUSED = "paused"
    PROBE_FAILED = "probe_failed"
    REFUTED = "refuted"
    STREAM_ONLY = "stream_only"
    STREAM_REJECTED = "stream_rejected"
    VERSION_REJECTED = "version_rejected"


@attrs.frozen
class Note:
    """An event. `subject` is a node id or an address, and `detail` a short phrase."""

    kind: NoteKind
    subject: str
    detail: str = ""


Effect = SendDatagram | SendStream | MemberChanged | NameConflict | LagReported | Note
