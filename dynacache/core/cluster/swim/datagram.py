"""The authenticated datagram format.

bytes 0-1    b"dg"
    byte  2, 3   oldest and newest version that the sender speaks
    bytes 4-11   cluster tag: BLAKE2b-64 of the cluster id
    bytes 12-27  MAC: keyed BLAKE2b-128 of everything else
    then         one msgpack array: sender id, stamp, message, message ...

An encrypted packet begins with b"de". Bytes 12-27 are then the tag of AES-SIV (RFC 5297), the rest is ciphertext, and
bytes 0-11 are associated data. AES-SIV needs no nonce, so the packet has the same size and the codec stays
deterministic. Equal packets would show, but the stamp makes each one different. Both forms are always accepted.

A stamp is (wall clock in ms << 16 | counter), and a sender never reuses one. Checks run cheapest first: size, mark,
version range, cluster, MAC, shape, clock, replay, messages. Decoding never raises, and rejects any packet that was
altered or replayed.

The first key signs and all are accepted. To rotate, add the new key everywhere, move it to the front, and remove the
old one. Without a key the MAC uses the cluster id, which only guards against accidents, so the runtime allows that only
on loopback.
"""

from __future__ import annotations

import enum
import hashlib
import hmac
import struct
from collections.abc import Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Final, Protocol

import attrs
import msgpack

from dynacache.common.imports import IMPORTING
from dynacache.config.membership import MembershipConfig
from dynacache.core.cluster.swim.messages import Message, read_messages
from dynacache.core.cluster.swim.replay import ReplayWindow

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESSIV


MESSAGES_LIMIT: Final = 64
"""The most messages in one packet."""

_MARK: Final = b"dg"
_ENCRYPTED_MARK: Final = b"de"
_CODE_BYTES: Final = 16
_PREFIX: Final = struct.Struct(">2sBB8s")
_HEADER_BYTES: Final = _PREFIX.size + _CODE_BYTES
_STAMP: Final = struct.Struct(">BQ")
_UINT_64: Final = 0xCF
"""The msgpack type byte of a 64-bit unsigned integer."""
_COUNTER_BITS: Final = 16
_STAMP_LIMIT: Final = 2**64
_ARRAY_AND_STAMP_BYTES: Final = 3 + 9
_KEY_LIMIT: Final = 16
_CLOCK_STEP_BACK_MS: Final = 1_000
"""Stamps follow a wall clock that steps back further than this. Otherwise they keep counting up."""


class Rejection(enum.Enum):
    """Why a datagram was refused."""

    SIZE = "size"
    MARK = "mark"
    VERSION = "version"
    CLUSTER = "cluster"
    CODE = "code"
    MALFORMED = "malformed"
    CLOCK = "clock"
    REPLAY = "replay"


@attrs.frozen
class Packet:
    """A valid datagram. `skipped` counts its unknown or malformed messages."""

    sender_id: str
    stamp_ms: int
    messages: list[Message]
    skipped: int


class _Hash(Protocol):
    def update(self, data: bytes, /) -> None: ...
    def digest(self) -> bytes: ...
    def copy(self) -> _Hash: ...


@attrs.define
class DatagramCodec:
    """Writes and reads the packets of one node."""

    _config: MembershipConfig
    _own_id: str
    _cluster_id: bytes
    _keyring: list[bytes] = attrs.field(init=False, repr=False)
    _encrypts: bool = attrs.field(init=False)
    _keys: list[_Hash] = attrs.field(init=False)
    _hashes: list[_Hash] = attrs.field(init=False)
    """The keyed hashes, already fed with our own prefix, which almost every packet has."""
    _replays: ReplayWindow = attrs.field(init=False)
    _prefix: bytes = attrs.field(init=False)
    _own_id_packed: bytes = attrs.field(init=False)
    _last_stamp: int = 0

    def __attrs_post_init__(self) -> None:
        config = self._config
        tag = hashlib.blake2b(self._cluster_id, digest_size=8, person=b"dynacache tag").digest()
        self._prefix = _PREFIX.pack(_MARK, config.protocol_minimum, config.protocol_maximum, tag)
        self._replays = ReplayWindow(config.replay_limit, 2 * config.members_limit)
        self._own_id_packed = msgpack.packb(self._own_id)
        self.set_keyring(())

    def set_keyring(self, keyring: Sequence[bytes], *, encrypt: bool = False) -> None:
        """Sign or encrypt with the first key, and accept any. An empty keyring means no authentication.

        Raises ValueError for an empty key or more than 16 keys.
        """
        if len(keyring) > _KEY_LIMIT:
            raise ValueError(f"keyring has {len(keyring)} keys, at most {_KEY_LIMIT} are allowed")
        if not all(keyring):
            raise ValueError("keyring contains an empty key")
        keys = list(keyring) or [b"unauthenticated " + self._cluster_id]
        self._keyring = keys
        self._encrypts = encrypt
        self._keys = [_keyed(key) for key in keys]
        self._hashes = [_after(hashed, self._prefix) for hashed in self._keys]

    @property
    def room_bytes(self) -> int:
        """How many bytes of encoded messages fit into one packet."""
        return self._config.packet_limit_bytes - _HEADER_BYTES - _ARRAY_AND_STAMP_BYTES - len(self._own_id_packed)

    def encode(self, encoded_messages: Sequence[bytes], wall_ms: int) -> bytes:
        """Return a packet with these messages, which must fit into `room_bytes`."""
        assert len(encoded_messages) <= MESSAGES_LIMIT
        head = _array_header(2 + len(encoded_messages)) + self._own_id_packed
        body = b"".join((head, _STAMP.pack(_UINT_64, self._next_stamp(wall_ms)), *encoded_messages))
        if self._encrypts:
            prefix = _ENCRYPTED_MARK + self._prefix[2:]
            packet = prefix + _cipher(self._keyring[0]).encrypt(body, [prefix])
        else:
            packet = self._prefix + _code(self._hashes[0], body) + body
        assert len(packet) <= self._config.packet_limit_bytes
        return packet

    def decode(self, payload: bytes, wall_ms: int) -> Packet | Rejection:
        """Return the packet, or why it is rejected. Accepting it uses up its stamp."""
        refused = self._check_header(payload)
        if refused is not None:
            return refused
        packed = self._decrypted(payload) if payload.startswith(_ENCRYPTED_MARK) else self._verified(payload)
        if packed is None:
            return Rejection.CODE
        body = _unpack(packed)
        if body is None:
            return Rejection.MALFORMED
        sender_id, stamp = body[:2]
        if type(sender_id) is not str or type(stamp) is not int:
            return Rejection.MALFORMED
        if not 1 <= len(sender_id) <= 64 or not 0 <= stamp < _STAMP_LIMIT:
            return Rejection.MALFORMED
        tolerance_ms = self._config.clock_skew_limit_ms
        stamp_ms = stamp >> _COUNTER_BITS
        if abs(stamp_ms - wall_ms) > tolerance_ms:
            return Rejection.CLOCK
        if not self._replays.accept(sender_id, stamp, (wall_ms - tolerance_ms) << _COUNTER_BITS):
            return Rejection.REPLAY
        messages, skipped = read_messages(body[2:])
        return Packet(sender_id, stamp_ms, messages, skipped)

    def _check_header(self, payload: bytes) -> Rejection | None:
        if not _HEADER_BYTES < len(payload) <= self._config.packet_limit_bytes:
            return Rejection.SIZE
        if payload.startswith(self._prefix):
            return None
        mark, oldest, newest, tag = _PREFIX.unpack_from(payload)
        if mark not in (_MARK, _ENCRYPTED_MARK):
            return Rejection.MARK
        if oldest > self._config.protocol_maximum or newest < self._config.protocol_minimum:
            return Rejection.VERSION
        if tag != self._prefix[4:]:
            return Rejection.CLUSTER
        return None

    def _decrypted(self, payload: bytes) -> bytes | None:
        with IMPORTING:
            from cryptography.exceptions import InvalidTag

        for key in self._keyring:
            try:
                return _cipher(key).decrypt(payload[_PREFIX.size :], [payload[: _PREFIX.size]])
            except InvalidTag:
                continue
        return None

    def _verified(self, payload: bytes) -> bytes | None:
        code = payload[_PREFIX.size : _HEADER_BYTES]
        packed = payload[_HEADER_BYTES:]
        hashes = self._hashes
        if not payload.startswith(self._prefix):  # a peer with another range of versions
            hashes = [_after(hashed, payload[: _PREFIX.size]) for hashed in self._keys]
        return packed if any(hmac.compare_digest(code, _code(hashed, packed)) for hashed in hashes) else None

    def _next_stamp(self, wall_ms: int) -> int:
        stamp = wall_ms << _COUNTER_BITS
        stepped_back = (self._last_stamp >> _COUNTER_BITS) - wall_ms > _CLOCK_STEP_BACK_MS
        if stamp <= self._last_stamp and not stepped_back:
            stamp = self._last_stamp + 1
        self._last_stamp = stamp
        return stamp


@lru_cache(maxsize=_KEY_LIMIT)
def _cipher(key: bytes) -> AESSIV:
    """The library is loaded on first use, which saves its memory on nodes that do not encrypt."""
    with IMPORTING:
        from cryptography.hazmat.primitives.ciphers.aead import AESSIV

    return AESSIV(hashlib.blake2b(key, digest_size=64, person=b"dynacache cipher").digest())


def _keyed(key: bytes) -> _Hash:
    """Return a keyed hash. The key may have any length, since it is hashed first."""
    derived = hashlib.blake2b(key, digest_size=32, person=b"dynacache gossip").digest()
    return hashlib.blake2b(key=derived, digest_size=_CODE_BYTES)


def _after(keyed: _Hash, prefix: bytes) -> _Hash:
    running = keyed.copy()
    running.update(prefix)
    return running


def _code(after_prefix: _Hash, packed: bytes) -> bytes:
    running = after_prefix.copy()
    running.update(packed)
    return running.digest()


def _array_header(length: int) -> bytes:
    return bytes((0x90 | length,)) if length < 16 else struct.pack(">BH", 0xDC, length)


def _unpack(body: bytes) -> list[object] | None:
    try:
        value = msgpack.unpackb(
            body,
            max_array_len=MESSAGES_LIMIT + 2,
            max_str_len=255,
            max_bin_len=255,
            max_map_len=0,
            max_ext_len=0,
        )
    except (ValueError, TypeError, msgpack.UnpackException):
        return None
    if type(value) is not list or len(value) < 2:
        return None
    return value
