"""The handshake, which settles the protocol version, the cluster and the secret before any other frame.

The initiator sends HELLO, the acceptor answers WELCOME with its proof, and the initiator checks it and sends PROOF.
A side is `done` when both have the same secret (or none), share a version, and do not belong to different clusters.
The caller supplies 32 unpredictable bytes as the nonce.

A proof is a BLAKE2b-256 of the transcript, keyed with a hash of the secret and compared in constant time. It signs
msgpack, which is unambiguous. That has both nonces (against replay), the side (reflection), the identities (use
on another connection) and the offered versions (downgrade). This challenge and response, in the manner of RFC 2195
and ISO/IEC 9798-4, authenticates only the start of a connection. Integrity and encryption need TLS.

A client with a token names it in HELLO, and both proofs are keyed with that token's verifier. The client's proof
also hides the token's key (see ``wire.credentials``), so the stored verifier alone cannot log in. During a rotation
the acceptor offers one proof for each secret that it accepts.
"""

import hashlib
import hmac
import re
from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from dynacache.common.features import OLDEST_CLIENT_VERSION, STEP_THROUGH
from dynacache.common.wire.codec import Message, pack_message
from dynacache.common.wire.control import Hello, Welcome
from dynacache.common.wire.credentials import is_token, token_id, token_key, verifier_of
from dynacache.common.wire.messages import ERROR, HELLO, PROOF, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, WELCOME
from dynacache.common.wire.rows import unpack
from dynacache.errors import (
    AuthenticationFailed,
    ClusterMismatch,
    DynacacheError,
    ProtocolError,
    VersionMismatch,
    error_from_code,
)
from dynacache.types import NodeId, Role

MAGIC: Final = "dynacache"
NONCE_BYTES: Final = 32
PROOF_BYTES: Final = 32
NODE_ID_LIMIT_CHARACTERS: Final = 64
CLUSTER_ID_LIMIT_BYTES: Final = 32
HELLO_LIMIT_BYTES: Final = 4096
"""The largest frame that either side may send during the handshake."""
_DIFFERENT: Final = "the two sides have different cluster secrets"
_UPGRADE_THIS_SIDE: Final = "upgrade this side"
_ERROR_TEXT_LIMIT_CHARACTERS: Final = 500
_ROLES: Final = frozenset(int(role) for role in Role)


def refusal_of(error: DynacacheError) -> Message:
    """Return the message that explains why the connection is closed."""
    return [ERROR, 0, error.code, str(error)[:_ERROR_TEXT_LIMIT_CHARACTERS]]


@attrs.frozen
class Transcript:
    """Everything that both ends have sent, as input to the proofs."""

    version: int
    version_min: int
    version_max: int
    role: int
    initiator_cluster_id: bytes
    initiator_node_id: str
    initiator_nonce: bytes
    acceptor_cluster_id: bytes
    acceptor_node_id: str
    acceptor_nonce: bytes

    def proof(self, secret: str | None, side: str) -> bytes:
        if not secret:
            return b""
        return self.signed(secret_key(secret), side)

    def signed(self, key: bytes, side: str) -> bytes:
        return hashlib.blake2b(self.packed(side), key=key, digest_size=PROOF_BYTES).digest()

    def packed(self, side: str) -> bytes:
        return pack_message((MAGIC, side, *attrs.astuple(self)))


def secret_key(secret: str) -> bytes:
    """Return the key of the proofs under a cluster secret."""
    return hashlib.blake2b(secret.encode("utf-8", "surrogateescape"), digest_size=PROOF_BYTES).digest()


def _xor(first: bytes, second: bytes) -> bytes:
    return bytes(one ^ other for one, other in zip(first, second, strict=False))


def _no_tokens(_: str) -> bytes:
    raise AuthenticationFailed("this side does not accept tokens")


def _check_proof(given: bytes, expected: bytes) -> None:
    if expected and not given:
        raise AuthenticationFailed("this side requires the cluster secret, and the other side has none")
    if given and not expected:
        raise AuthenticationFailed("the other side requires the cluster secret or a token, and this side has none")
    if not hmac.compare_digest(given, expected):
        raise AuthenticationFailed(_DIFFERENT)


def _check_whitespace(secret: str | None, said: Transcript, proof: bytes) -> None:
    """Name the cause if the secrets differ only in whitespace, which a file drops and a variable keeps."""
    if not secret or not proof or hmac.compare_digest(proof, said.proof(secret, "acceptor")):
        return
    if secret != secret.strip():
        raise AuthenticationFailed(f"{_DIFFERENT}: this side's begins or ends with a newline or other whitespace")
    if any(hmac.compare_digest(proof, said.proof(secret + end, "acceptor")) for end in ("\n", "\r\n", "\r")):
        raise AuthenticationFailed(f"{_DIFFERENT}: the other side's ends with a newline, and this side's does not")


def _check_clusters(own: bytes, other: bytes) -> None:
    if own and other and own != other:
        raise ClusterMismatch(f"this side belongs to cluster {own.hex()}, the other side to cluster {other.hex()}")


def _take(message: Message, kind: int, name: str, types: tuple[type, ...]) -> list[Any]:
    """Return the fields of the expected message. Trailing fields of a later version are ignored."""
    if message[0] != kind:
        raise ProtocolError(f"expected {name} ({kind}), got a message of kind {message[0]}")
    fields = list(message[1 : len(types) + 1])
    if len(fields) < len(types) or any(type(field) is not wanted for field, wanted in zip(fields, types, strict=True)):
        raise ProtocolError(f"malformed {name}: expected {', '.join(wanted.__name__ for wanted in types)}")
    return fields


def _check_identity(cluster_id: bytes, node_id: NodeId, nonce: bytes) -> None:
    if len(cluster_id) > CLUSTER_ID_LIMIT_BYTES:
        raise ProtocolError(f"cluster id has {len(cluster_id)} bytes, the limit is {CLUSTER_ID_LIMIT_BYTES}")
    if len(node_id) > NODE_ID_LIMIT_CHARACTERS or not node_id.isprintable():
        raise ProtocolError(f"a node id must be at most {NODE_ID_LIMIT_CHARACTERS} printable characters")
    if len(nonce) != NONCE_BYTES:
        raise ProtocolError(f"nonce has {len(nonce)} bytes, expected {NONCE_BYTES}")


@attrs.define(eq=False)
class Initiator:
    """The end that opened the connection. Send `first()`, then pass on what `receive` returns until `done`."""

    role: Role
    cluster_id: bytes
    node_id: NodeId
    secret: str | None = attrs.field(repr=False)
    """The cluster secret or a token."""
    nonce: bytes
    version_min: int = PROTOCOL_VERSION_MIN
    version_max: int = PROTOCOL_VERSION_MAX
    done: bool = attrs.field(default=False, init=False)
    version: int = attrs.field(default=0, init=False)
    peer_node_id: NodeId = attrs.field(default="", init=False)
    peer_cluster_id: bytes = attrs.field(default=b"", init=False)

    def first(self) -> Message:
        """The HELLO that opens the exchange."""
        offer = (self.version_min, self.version_max, int(self.role))
        token = [token_id(verifier_of(self.secret))] if self.secret and is_token(self.secret) else []
        return [HELLO, MAGIC, *offer, self.cluster_id, self.node_id, self.nonce, *token]

    def receive(self, message: Message) -> list[Message]:
        """Take the acceptor's answer; return what to send.

        Raises the error that the other end sent, or AuthenticationFailed, ClusterMismatch, VersionMismatch,
        ProtocolError.
        """
        assert not self.done
        if message[0] == ERROR:
            raise self._told(message)
        version, cluster_id, node_id, nonce, proof = _take(message, WELCOME, "WELCOME", (int, bytes, str, bytes, bytes))
        _check_identity(cluster_id, node_id, nonce)
        if not self.version_min <= version <= self.version_max:
            raise VersionMismatch(
                f"the other side chose protocol version {version}, expected {self.version_min} to {self.version_max}"
            )
        if nonce == self.nonce:
            raise ProtocolError("the other side replied with this side's nonce")
        _check_clusters(self.cluster_id, cluster_id)
        offer = (version, self.version_min, self.version_max, int(self.role))
        said = Transcript(*offer, self.cluster_id, self.node_id, self.nonce, cluster_id, node_id, nonce)
        answer = self._prove(said, proof, unpack(Welcome, message).further_proofs)
        self.done = True
        self.version = version
        self.peer_node_id = node_id
        self.peer_cluster_id = cluster_id
        return [[PROOF, answer]]

    def _prove(self, said: Transcript, proof: bytes, further: object) -> bytes:
        """Check the acceptor's proof, and return this side's."""
        if self.secret and is_token(self.secret):
            verifier = verifier_of(self.secret)
            if not hmac.compare_digest(proof, said.signed(verifier, "acceptor")):
                raise AuthenticationFailed("the other side does not know this token")
            return _xor(token_key(self.secret), said.signed(verifier, "initiator"))
        expected = said.proof(self.secret, "acceptor")
        others = further if expected and isinstance(further, list | tuple) else ()
        if not any(type(other) is bytes and hmac.compare_digest(other, expected) for other in others):
            _check_whitespace(self.secret, said, proof)
            _check_proof(proof, expected)
        return said.proof(self.secret, "initiator")

    def _told(self, message: Message) -> DynacacheError:
        _, code, text = _take(message, ERROR, "ERROR", (int, int, str))
        text = text[:_ERROR_TEXT_LIMIT_CHARACTERS]
        is_older = "upgrade" not in text or text.endswith(_UPGRADE_THIS_SIDE)  # the oldest releases name no remedy
        if code == VersionMismatch.code and is_older:
            text = f"the other node runs a release that is too old; {STEP_THROUGH} (it says: {text})"
        return error_from_code(code, text)


@attrs.define(eq=False)
class Acceptor:
    """The end that accepted the connection. After an error, send `refusal_of(error)` and close."""

    cluster_id: bytes
    node_id: NodeId
    secret: str | None = attrs.field(repr=False)
    nonce: bytes
    version_min: int = PROTOCOL_VERSION_MIN
    version_max: int = PROTOCOL_VERSION_MAX
    done: bool = attrs.field(default=False, init=False)
    version: int = attrs.field(default=0, init=False)
    role: Role = attrs.field(default=Role.CLIENT, init=False)
    peer_node_id: NodeId = attrs.field(default="", init=False)
    peer_cluster_id: bytes = attrs.field(default=b"", init=False)
    client_version_min: int = attrs.field(default=OLDEST_CLIENT_VERSION, kw_only=True)
    further_secrets: Sequence[str] = attrs.field(default=(), kw_only=True, repr=False)
    """Accepted like ``secret``."""
    find_token: Callable[[str], bytes] = attrs.field(default=_no_tokens, kw_only=True)
    """Returns the verifier of the token with an id, or raises the reason for refusing it."""
    token_id: str = attrs.field(default="", init=False)
    """The token that the client has named, if any."""
    proven_secret: str | None = attrs.field(default=None, init=False, repr=False)
    _verifier: bytes = attrs.field(default=b"", init=False, repr=False)
    _said: Transcript | None = attrs.field(default=None, init=False)

    def receive(self, message: Message) -> list[Message]:
        """Take HELLO, then PROOF; return what to send.

        Raises AuthenticationFailed, ClusterMismatch, VersionMismatch, ProtocolError.
        """
        assert not self.done
        if self._said is None:
            return [self._welcome(message)]
        (proof,) = _take(message, PROOF, "PROOF", (bytes,))
        said = self._said
        if self.token_id:
            key = _xor(proof, said.signed(self._verifier, "initiator"))
            if not hmac.compare_digest(hashlib.sha256(key).digest(), self._verifier):
                raise AuthenticationFailed(f"wrong proof for token {self.token_id}")
        else:
            matching = (
                each for each in self.further_secrets if hmac.compare_digest(proof, said.proof(each, "initiator"))
            )
            self.proven_secret = next(matching, self.secret)
            _check_proof(proof, said.proof(self.proven_secret, "initiator"))
        self.done = True
        return []

    def _welcome(self, message: Message) -> Message:
        if message[0] == HELLO and message[1:2] != [MAGIC] and message[1:2] != (MAGIC,):
            raise ProtocolError(f"unknown protocol in HELLO, expected {MAGIC!r}")
        types = (str, int, int, int, bytes, str, bytes)
        _, low, high, role, cluster_id, node_id, nonce = _take(message, HELLO, "HELLO", types)
        _check_identity(cluster_id, node_id, nonce)
        if role not in _ROLES:
            raise ProtocolError(f"unknown role {role}, expected one of {sorted(_ROLES)}")
        if (role == Role.CLIENT) is not (node_id == ""):
            raise ProtocolError("a HELLO must have a node id if it comes from a peer, and none from a client")
        version = min(high, self.version_max)
        oldest = self.client_version_min if role == Role.CLIENT else self.version_min
        if version < max(low, oldest):
            remedy = "upgrade the client" if role == Role.CLIENT else STEP_THROUGH
            raise VersionMismatch(
                f"this side supports protocol versions {oldest} to {self.version_max}, the other side {low} to {high}; "
                + (remedy if high < oldest else _UPGRADE_THIS_SIDE)
            )
        if nonce == self.nonce:
            raise ProtocolError("the other side opened with this side's nonce")
        _check_clusters(self.cluster_id, cluster_id)
        offer = (version, low, high, role)
        said = Transcript(*offer, cluster_id, node_id, nonce, self.cluster_id, self.node_id, self.nonce)
        self._said = said
        self.role = Role(role)
        self.version = version
        self.peer_node_id = node_id
        self.peer_cluster_id = cluster_id
        proofs = self._proofs(said, unpack(Hello, message).token_id)
        return [WELCOME, version, self.cluster_id, self.node_id, self.nonce, *proofs]

    def _proofs(self, said: Transcript, token: object) -> list[Any]:
        if type(token) is not str or not re.fullmatch("[0-9a-f]{16}", token):
            further = [said.proof(each, "acceptor") for each in self.further_secrets]
            return [said.proof(self.secret, "acceptor"), *([further] if further else [])]
        if self.role is not Role.CLIENT:
            raise AuthenticationFailed("a node needs the cluster secret, and a token is only for clients")
        self._verifier = self.find_token(token)
        self.token_id = token
        return [said.signed(self._verifier, "acceptor")]
