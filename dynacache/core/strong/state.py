"""The value of a register: what the key holds, and what is needed to apply a repeated operation only once.

Two kinds of repetition are recognised. A proposer that does not know whether its accept succeeded looks for its *mark*.
A client's retry is found by its operation id among the key's latest writes. Both are kept for the operation id
lifetime, and so is a deleted key.
"""

import struct
from operator import attrgetter
from typing import Final

import attrs

from dynacache.common.versioning.hybrid_clock import milliseconds

RECENT_LIMIT: Final = 32
"""Operation ids that one key remembers of first attempts, and of retries."""

_HEADER: Final = struct.Struct(">hQQQQQHHH")
_SUMMARY: Final = struct.Struct(">hQQ")
_MARK: Final = struct.Struct(">8sQ")
_WRITE: Final = struct.Struct(">10sQ9s")
"""A remembered write: the digest of its operation id, its time and its outcome."""
_RECENT_LIMIT_BYTES: Final = RECENT_LIMIT * _WRITE.size
_ABSENT: Final = -1


def summary(packed: bytes, offset: int = 0) -> tuple[bool, int, int]:
    """Return whether a packed state has a value, when that expires, and when the state last changed."""
    if len(packed) <= offset:
        return False, 0, 0
    flags, expire_ms, changed_ms = _SUMMARY.unpack_from(packed, offset)
    return flags != _ABSENT, expire_ms, changed_ms


@attrs.define(eq=False)
class State:
    """A register's value while operations are applied to it. Times are hybrid clock milliseconds."""

    flags: int = _ABSENT
    expire_ms: int = 0
    changed_ms: int = 0
    version: int = 0
    """Rises with each write, and is at least the time in microseconds, so it also rises after reclamation."""
    created_ms: int = 0
    forgotten_ms: int = 0
    """The time of the newest write that was pushed out of ``recent``."""
    marks: bytes = b""
    recent: bytes = b""
    retried: bytes = b""
    """Writes applied on a retry. They are never pushed out, because their first attempt may still arrive."""
    payload: bytes = b""
    is_changed: bool = False

    @classmethod
    def unpack(cls, packed: bytes) -> "State":
        """Parse a state. Empty bytes are a key that was never written."""
        if not packed:
            return cls()
        flags, expire_ms, changed_ms, version, created_ms, forgotten_ms, *sizes = _HEADER.unpack_from(packed)
        recent_at = _HEADER.size + sizes[0]
        retried_at = recent_at + sizes[1]
        payload_at = retried_at + sizes[2]
        return cls(
            flags, expire_ms, changed_ms, version, created_ms, forgotten_ms, packed[_HEADER.size : recent_at],
            packed[recent_at:retried_at], packed[retried_at:payload_at], packed[payload_at:],
        )  # fmt: skip

    def snapshot(self) -> tuple[object, ...]:
        """Return what `restore` needs to undo all later changes."""
        return _VALUES(self)

    def restore(self, snapshot: tuple[object, ...]) -> None:
        """Take the values of a snapshot."""
        for name, value in zip(_NAMES, snapshot, strict=True):
            setattr(self, name, value)

    def pack(self) -> bytes:
        """Return the form that acceptors store."""
        marks = self.marks
        recent = self.recent
        retried = self.retried
        header = _HEADER.pack(
            self.flags, self.expire_ms, self.changed_ms, self.version, self.created_ms, self.forgotten_ms,
            len(marks), len(recent), len(retried),
        )  # fmt: skip
        return b"".join((header, marks, recent, retried, self.payload))

    @property
    def found(self) -> bool:
        """Whether the key has a value."""
        return self.flags != _ABSENT

    def expire(self, now_ms: int) -> bool:
        """Drop an expired value, and return whether there was one. It counts as expired once that is accepted."""
        if not 0 < self.expire_ms <= now_ms or self.flags == _ABSENT:
            return False
        self.flags = _ABSENT
        self.payload = b""
        return True

    def write(self, flags: int, payload: bytes, expire_ms: int, now_ms: int) -> None:
        """Store a value under a new version."""
        if self.flags == _ABSENT:
            self.created_ms = now_ms
        self.flags = flags
        self.payload = payload
        self.expire_ms = expire_ms
        self.is_changed = True
        self.version = max(self.version + 1, now_ms * 1000)

    def touch(self, expire_ms: int) -> None:
        """Change the expiry, and keep the version."""
        self.expire_ms = expire_ms
        self.is_changed = True

    def delete(self) -> None:
        """Remove the value."""
        self.flags = _ABSENT
        self.payload = b""
        self.expire_ms = 0
        self.is_changed = True

    def mark(self, proposer: bytes, stamp: int, horizon_ms: int) -> None:
        """Record a proposer's latest attempt by its hybrid timestamp, and forget those before the horizon."""
        marks = self.marks
        self.marks = _MARK.pack(proposer, stamp)
        self.changed_ms = milliseconds(stamp)
        if marks[:8] != proposer or len(marks) > _MARK.size:
            for other, time in _MARK.iter_unpack(marks):
                if other != proposer and milliseconds(time) >= horizon_ms:
                    self.marks += _MARK.pack(other, time)

    def mark_of(self, proposer: bytes) -> int:
        """Return the timestamp of the latest attempt of a proposer that this state includes, or 0."""
        return next((stamp for each, stamp in _MARK.iter_unpack(self.marks) if each == proposer), 0)

    def recall(self, digest: bytes) -> bytes | None:
        """Return the outcome of the write with this operation id, if it is remembered."""
        writes = self.recent + self.retried
        position = writes.find(digest)
        return None if position < 0 else _WRITE.unpack_from(writes, position)[2]

    def may_retry(self, horizon_ms: int) -> bool:
        """Return whether a retry that ``recall`` does not find is certainly new, and can be remembered."""
        return self.forgotten_ms < horizon_ms and len(_after(self.retried, horizon_ms)) < _RECENT_LIMIT_BYTES

    def remember(self, digest: bytes, outcome: bytes, is_retry: bool, now_ms: int, horizon_ms: int) -> None:
        """Record the outcome of a write, and forget those before the horizon."""
        write = _WRITE.pack(digest, now_ms, outcome)
        self.is_changed = True
        if self.retried:
            self.retried = _after(self.retried, horizon_ms)
        if is_retry:
            self.retried += write
        elif len(self.recent) < _RECENT_LIMIT_BYTES:
            self.recent = _after(self.recent, horizon_ms) + write
        else:
            self.forgotten_ms = max(self.forgotten_ms, _WRITE.unpack_from(self.recent)[1])
            self.recent = _after(self.recent[_WRITE.size :], horizon_ms) + write


def _after(writes: bytes, horizon_ms: int) -> bytes:
    while writes and _WRITE.unpack_from(writes)[1] < horizon_ms:
        writes = writes[_WRITE.size :]
    return writes


_NAMES: Final = tuple(each.name for each in attrs.fields(State))
_VALUES: Final = attrgetter(*_NAMES)
