"""Read-your-writes and monotonic reads for one user, and the token that carries them between processes.

`SessionMemory` holds the latest timestamp that the session has seen, and a digest of the version of its last
`KEYS_LIMIT` keys. `begin` adds this to requests, and `end` learns from the replies.

Everything that a session reads or writes is on a quorum of owners, so forgetting a key only costs its next read a
quorum. The memory can therefore be small, and forgets whatever is in doubt: overlapping calls on a key, failures and
invalidations. See `dynacache.common.versioning.marks` and `dynacache.core.coordinator.read.sessions`.
"""

import base64
import binascii
import struct
from collections.abc import Iterable, Sequence
from typing import Any, Final

import attrs

from dynacache.client.calls import Call
from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.common.placement.partitions import fingerprint
from dynacache.common.versioning.marks import MARK_BYTES, make_mark, parse_mark
from dynacache.common.wire.messages import BATCH, GET, INVALIDATE
from dynacache.common.wire.metadata import META_SESSION_MARK
from dynacache.common.wire.requests import ACCUMULATING, LEVEL_AT, SEEN_AT, keys_of
from dynacache.errors import InvalidRequest
from dynacache.types import Level

KEYS_LIMIT: Final = 64
"""The number of keys whose version a session remembers."""

_FORMAT: Final = 1
_HEAD: Final = struct.Struct(">BQ")
"""format, time."""
_ENTRY: Final = struct.Struct(">IQ")
"""Short fingerprint of the key, digest of the version. A fingerprint collision only costs a quorum read."""
_CHECKSUM: Final = struct.Struct(">I")
_LONGEST_BYTES: Final = _HEAD.size + KEYS_LIMIT * _ENTRY.size + _CHECKSUM.size

TOKEN_LIMIT: Final = -(-_LONGEST_BYTES * 4 // 3)
"""Characters of the longest token."""

_BUILD_ON_VERSION: Final = ACCUMULATING | {GET}
_EVERY_KEY: Final = -1


@attrs.define(eq=False)
class _Traffic:
    """The calls in flight on one key."""

    count: int = 0
    disturbed: bool = False
    """Calls overlapped, so it is unknown which reply is the newer."""


Opened = tuple[Call[Any], int, bool]
"""(call, key fingerprint, whether its reply may be remembered)."""


@attrs.define(eq=False)
class SessionMemory:
    """What one session has seen."""

    time: int = 0
    """The latest hybrid timestamp seen."""
    _versions: dict[int, int] = attrs.field(factory=dict)
    """Version digest by key fingerprint, least recently used first."""
    _traffic: dict[int, _Traffic] = attrs.field(factory=dict)

    def token(self) -> str:
        """Return the memory as text that is safe in a URL or an HTTP header."""
        body = _HEAD.pack(_FORMAT, self.time) + b"".join(_ENTRY.pack(*each) for each in self._versions.items())
        return _text_of(body + _CHECKSUM.pack(binascii.crc32(body)))

    def begin(self, calls: Iterable[Call[Any]]) -> list[Opened]:
        """Add the session's state and default level to requests. Pass the result to `end`, whatever their outcome."""
        opened: list[Opened] = []
        for call in calls:
            message = call.message
            call.may_lower_level = False
            level_at = LEVEL_AT.get(message[0], 0)
            mark_at = SEEN_AT.get(message[0], 0)
            if message[0] == INVALIDATE:
                message[level_at] = message[level_at] or Level.STRICT_QUORUM.value
                self._forget_all()
                opened.append((call, _EVERY_KEY, False))
                continue
            if not mark_at or call.key is None:
                continue
            message += [None] * (mark_at + 1 - len(message))
            if message[mark_at] is not None:
                continue
            if message[0] == BATCH:
                # The reply has no version for each key, so forget them: their next read uses a quorum.
                message[level_at] = message[level_at] or Level.STRICT_QUORUM.value
                message[mark_at] = make_mark(self.time, 0)
                for name in keys_of(message):
                    self._enter(key := _short(name), reads=False)
                    opened.append((call, key, False))
                continue
            key = _short(call.key)
            digest = self._enter(key, reads=message[0] in _BUILD_ON_VERSION)
            if message[level_at]:
                digest = 0  # an explicit level disables the single-replica shortcut
            else:
                message[level_at] = Level.STRICT_QUORUM.value
            message[mark_at] = make_mark(self.time, digest)
            opened.append((call, key, message[level_at] >= Level.STRICT_QUORUM))
        return opened

    def end(self, opened: Sequence[Opened]) -> None:
        """Learn from the answers."""
        for call, key, covered in opened:
            if key == _EVERY_KEY:
                self._forget_all()
                continue
            time, digest = _mark_in(call)
            self.time = max(self.time, time)
            traffic = self._traffic[key]
            traffic.count -= 1
            if not traffic.count:
                del self._traffic[key]
            self._versions.pop(key, None)
            if digest and covered and not traffic.disturbed:
                self._versions[key] = digest
                if len(self._versions) > KEYS_LIMIT:
                    del self._versions[next(iter(self._versions))]

    def _enter(self, key: int, *, reads: bool) -> int:
        """Register a call on a key. Return the digest of the version that may answer it, or 0."""
        traffic = self._traffic.setdefault(key, _Traffic())
        traffic.count += 1
        traffic.disturbed |= traffic.count > 1
        if reads and not traffic.disturbed:
            return self._versions.get(key, 0)
        self._versions.pop(key, None)
        return 0

    def _forget_all(self) -> None:
        self._versions.clear()
        for traffic in self._traffic.values():
            traffic.disturbed = True


def parse_token(token: object) -> SessionMemory:
    """Return the memory in a token. Raises InvalidRequest."""
    if not isinstance(token, str):
        raise InvalidRequest(f"session token: got {type(token).__name__}, expected a string")
    if len(token) > TOKEN_LIMIT:
        raise InvalidRequest(f"session token: got {len(token)} characters, expected at most {TOKEN_LIMIT}")
    try:
        packed = base64.b64decode(token.replace("-", "+").replace("_", "/") + "=" * (-len(token) % 4), validate=True)
    except ValueError as error:
        raise InvalidRequest("session token: got invalid characters, or too few") from error
    count, rest = divmod(len(packed) - _HEAD.size - _CHECKSUM.size, _ENTRY.size)
    if packed[:1] and packed[0] != _FORMAT:
        raise InvalidRequest(f"session token: got format {packed[0]}, expected format {_FORMAT}")
    if count < 0 or rest or _text_of(packed) != token:
        raise InvalidRequest(
            f"session token: got {len(token)} characters, which is not a valid length; is it truncated?"
        )
    body = packed[: -_CHECKSUM.size]
    checksum = packed[-_CHECKSUM.size :]
    if _CHECKSUM.pack(binascii.crc32(body)) != checksum:
        raise InvalidRequest("session token: wrong checksum; the token was modified")
    return SessionMemory(_HEAD.unpack_from(body)[1], dict(_ENTRY.iter_unpack(body[_HEAD.size :])))


def requests_of_session(requests: Requests) -> Requests:
    """Return a request builder without the client's default levels, staleness and near cache."""
    options = Options(timeout_s=requests.options.timeout_s, database_lag_s=requests.options.database_lag_s)
    return attrs.evolve(requests, options=options, near_store=None, is_of_session=True)


def _text_of(packed: bytes) -> str:
    return base64.urlsafe_b64encode(packed).rstrip(b"=").decode()


def _short(key: bytes) -> int:
    return fingerprint(key) >> 32


def _mark_in(call: Call[Any]) -> tuple[int, int]:
    """Return (time, digest) from a reply, or zeros."""
    metadata = call.reply[-1] if call.error is None and call.reply else None
    mark = metadata.get(META_SESSION_MARK) if type(metadata) is dict else None
    return parse_mark(mark) if type(mark) is bytes and len(mark) == MARK_BYTES else (0, 0)
