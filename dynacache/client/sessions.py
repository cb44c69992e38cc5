"""Sessions: what a user has seen and written is never taken back, and a short token takes that from process to process.

What: `SessionMemory` holds, for the last `KEYS_LIMIT` keys that the session read or wrote, which version it saw, and
the latest time it has heard of. `begin` and `end` stand around the calls of a session: one adds to each request what
the nodes need to know, the other learns from the answers. `token` and `parse_token` turn the memory into text and back.

Invariant: whatever a session was given or has written was held by a quorum of the owners, or is what it had been given
before; so a key that is forgotten costs the next read of it a quorum, and nothing else. That is why the memory may be
small, and why whatever is in doubt is forgotten: calls on one key that overlap, failures, what was invalidated. A token
has at most `TOKEN_LIMIT` characters, all of them safe in an HTTP header and a URL.

Why digests and not versions: see `versioning.marks`; why the nodes do as they do: `coordination.sessions`.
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
from dynacache.cluster.placement.partitions import fingerprint
from dynacache.errors import InvalidRequest
from dynacache.types import Level
from dynacache.versioning.marks import MARK_BYTES, make_mark, parse_mark
from dynacache.wire.messages import BATCH, CALL, DELETE, GET, INCREMENT, INVALIDATE, SET, TOUCH

__all__ = ["KEYS_LIMIT", "TOKEN_LIMIT", "Opened", "SessionMemory", "parse_token", "requests_of_session"]

KEYS_LIMIT: Final = 64
"""Keys of which a session remembers what it saw."""

_FORMAT: Final = 1
_HEAD: Final = struct.Struct(">BQ")
"""format, time."""
_ENTRY: Final = struct.Struct(">IQ")
"""short fingerprint of the key, digest of the version: a clash of two keys costs a quorum, since no version is both."""
_CHECKSUM: Final = struct.Struct(">I")
_LONGEST_BYTES: Final = _HEAD.size + KEYS_LIMIT * _ENTRY.size + _CHECKSUM.size

TOKEN_LIMIT: Final = -(-_LONGEST_BYTES * 4 // 3)
"""Characters of the longest token."""

_PLACES: Final = {
    GET: (3, 7),
    SET: (5, 14),
    DELETE: (3, 9),
    TOUCH: (4, 6),
    INCREMENT: (4, 8),
    BATCH: (3, 5),
    CALL: (5, 9),
}
"""Where a request has its level, and where its mark."""
_INVALIDATE_LEVEL: Final = 5
_EVERY_KEY: Final = -1


@attrs.define(eq=False)
class _Traffic:
    """Calls under way on one key."""

    count: int = 0
    disturbed: bool = False
    """Others overlapped, so that nobody can say whose answer is the newer one."""


Opened = tuple[Call[Any], int, bool]
"""(call, its key in short, whether its answer may be remembered)."""


@attrs.define(eq=False)
class SessionMemory:
    """What one session has seen."""

    time: int = 0
    """Hybrid timestamp that nothing it has seen is later than."""
    _versions: dict[int, int] = attrs.field(factory=dict)
    """Key in short to the digest of its version, the longest unused first."""
    _traffic: dict[int, _Traffic] = attrs.field(factory=dict)

    def token(self) -> str:
        """Return all of it as text."""
        body = _HEAD.pack(_FORMAT, self.time) + b"".join(_ENTRY.pack(*each) for each in self._versions.items())
        return _text_of(body + _CHECKSUM.pack(binascii.crc32(body)))

    def begin(self, calls: Iterable[Call[Any]]) -> list[Opened]:
        """Add to requests what the session knows, and its level where the caller has chosen none; return what `end`
        takes when they have ended, however they did."""
        opened: list[Opened] = []
        for call in calls:
            message = call.message
            if message[0] == INVALIDATE:
                message[_INVALIDATE_LEVEL] = message[_INVALIDATE_LEVEL] or Level.STRICT_QUORUM.value
                self._forget_all()
                opened.append((call, _EVERY_KEY, False))
                continue
            level_at, mark_at = _PLACES.get(message[0], (0, 0))
            if not mark_at or call.key is None:
                continue
            message += [None] * (mark_at + 1 - len(message))
            if message[mark_at] is not None:
                continue
            if message[0] == BATCH:
                # Forgotten, so that the next read of them asks a quorum: what became of each is not told.
                message[level_at] = message[level_at] or Level.STRICT_QUORUM.value
                message[mark_at] = make_mark(self.time, 0)
                for item in message[2]:
                    self._enter(key := _short(item[1]), reads=False)
                    opened.append((call, key, False))
                continue
            key = _short(call.key)
            digest = self._enter(key, reads=message[0] in (GET, CALL, INCREMENT))
            if message[level_at]:
                digest = 0  # who names a level means it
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
        """Take note of a call on a key; return the version that may answer it, 0 for none."""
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
    """Return the memory that a token holds; raises InvalidRequest that says what is wrong with it."""
    if not isinstance(token, str):
        raise InvalidRequest(f"session token: got {type(token).__name__}, expected text")
    if len(token) > TOKEN_LIMIT:
        raise InvalidRequest(f"session token: got {len(token)} characters, expected at most {TOKEN_LIMIT}")
    try:
        packed = base64.b64decode(token + "=" * (-len(token) % 4), altchars=b"-_", validate=True)
    except ValueError as error:
        raise InvalidRequest("session token: got characters that no token has, or too few of them") from error
    count, rest = divmod(len(packed) - _HEAD.size - _CHECKSUM.size, _ENTRY.size)
    if packed[:1] and packed[0] != _FORMAT:
        raise InvalidRequest(f"session token: got format {packed[0]}, expected format {_FORMAT}")
    if count < 0 or rest or _text_of(packed) != token:
        raise InvalidRequest(f"session token: got {len(token)} characters, which is not the length of any: cut short?")
    body, checksum = packed[: -_CHECKSUM.size], packed[-_CHECKSUM.size :]
    if _CHECKSUM.pack(binascii.crc32(body)) != checksum:
        raise InvalidRequest("session token: its checksum does not fit; it was changed on its way")
    return SessionMemory(_HEAD.unpack_from(body)[1], dict(_ENTRY.iter_unpack(body[_HEAD.size :])))


def requests_of_session(requests: Requests) -> Requests:
    """Return what builds the same calls without the client's own levels and staleness: the session has its own."""
    return attrs.evolve(requests, options=Options(timeout_s=requests.options.timeout_s))


def _text_of(packed: bytes) -> str:
    return base64.urlsafe_b64encode(packed).rstrip(b"=").decode()


def _short(key: bytes) -> int:
    return fingerprint(key) >> 32


def _mark_in(call: Call[Any]) -> tuple[int, int]:
    """Return (time, digest) as an answer tells them, zeros where it does not."""
    told = call.reply[-1] if call.error is None and call.reply else None
    mark = told.get("v") if type(told) is dict else None
    return parse_mark(mark) if type(mark) is bytes and len(mark) == MARK_BYTES else (0, 0)
