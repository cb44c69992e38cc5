"""The messages of the handshake, and the two that stand among a client's requests (``wire.rows``)."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from dynacache.common.wire import messages as kinds
from dynacache.common.wire.replies import Rid
from dynacache.common.wire.rows import Table

CONTROL: Final = Table()


@CONTROL.row(kinds.HELLO)
class Hello(NamedTuple):
    """Begins the handshake."""

    magic: str
    """Always "dynacache"."""
    lowest_version: int
    """The oldest protocol version that the initiator supports."""
    highest_version: int
    """The newest one."""
    role: int
    """0 for a client, 1 for a peer, and 2 for a peer's bulk connection."""
    cluster_id: bytes
    """It is empty if the initiator does not know the cluster."""
    node_id: str
    """It is empty for a client."""
    nonce: bytes
    """The initiator's random bytes."""
    token_id: str | None = None
    """The id of a client's token."""


@CONTROL.row(kinds.WELCOME)
class Welcome(NamedTuple):
    """Answers a HELLO."""

    version: int
    """The protocol version of this connection."""
    cluster_id: bytes
    """The acceptor's cluster."""
    node_id: str
    """The acceptor's name."""
    nonce: bytes
    """The acceptor's random bytes."""
    proof: bytes
    """The acceptor's proof."""
    further_proofs: Sequence[bytes] = ()
    """Its proofs under the other accepted secrets."""


@CONTROL.row(kinds.PROOF)
class Proof(NamedTuple):
    """Ends the handshake."""

    proof: bytes
    """The initiator's proof."""


@CONTROL.row(kinds.STAMP)
class Stamp(NamedTuple):
    """Dates the requests that follow it in its frame."""

    rid: Rid
    sent_ms: int | None = None
    """When the frame was sent, on the clock that TOPOLOGY and TIME give."""
    wants_time: bool = False
    """The client asks for a TIME."""


@CONTROL.row(kinds.DENIED)
class Denied(NamedTuple):
    """Is never sent. Inside a node, it replaces a request that is refused, such as one that a token does not allow."""

    rid: Rid
    code: int
    """The error code."""
    text: str
    """The cause, in words."""
