"""Finds the short members of a JSON object that is too large to hold, such as the key beside an oversized value."""

import re
from typing import Final

import attrs

SKIM_LIMIT_BYTES: Final = 64 * 1024 * 1024
"""A longer body is not read."""
_KEPT_BYTES: Final = 32 * 1024
"""The most that the kept members take together."""
_MEMBER_BYTES: Final = 8 * 1024
"""The longest member that is kept. A key with every byte escaped fits."""

_TEXT: Final = rb'(?:[^"\\]++|\\.)*+'
_IN_STRING: Final = re.compile(_TEXT, re.DOTALL)
_IN_MEMBER: Final = re.compile(rb'[^"\[\]{},]*+')
_IN_CONTAINER: Final = re.compile(rb'(?:[^"\[\]{}]++|"%b")*+' % _TEXT, re.DOTALL)


@attrs.define(eq=False)
class ShortMembers:
    """Takes an object in pieces. It checks no syntax, which is left to whoever parses `document`."""

    _members: list[bytes] = attrs.field(factory=list)
    _member: bytearray = attrs.field(factory=bytearray)
    """The start of the current member."""
    _depth: int = 0
    _is_in_string: bool = False
    _unread: bytes = b""
    """A backslash that ended the previous piece."""
    _size_bytes: int = 0
    _kept_bytes: int = 0
    _is_whole: bool = False

    def take(self, piece: bytes) -> bool:
        """Go through a piece, and return whether more may follow."""
        self._size_bytes += len(piece)
        data = self._unread + piece
        self._unread = b""
        at = 0
        while at < len(data) and not self._is_whole:
            pattern = _IN_STRING if self._is_in_string else _IN_CONTAINER if self._depth > 1 else _IN_MEMBER
            match = pattern.match(data, at)
            assert match is not None
            self._add(data[at : min(match.end(), at + _MEMBER_BYTES + 1)])
            self._take_mark(data[match.end() : match.end() + 1])
            at = match.end() + 1
        return self._size_bytes <= SKIM_LIMIT_BYTES

    def document(self) -> bytes | None:
        """Return the object without its long members, or None if it has not ended or has too many others."""
        return b"{%b}" % b",".join(self._members) if self._is_whole and self._kept_bytes < _KEPT_BYTES else None

    def _take_mark(self, mark: bytes) -> None:
        """Take a quote, a bracket, a comma between members, a last backslash, or nothing at the end of a piece."""
        if mark == b"\\":
            self._unread = mark
        elif mark == b'"':
            self._is_in_string = not self._is_in_string
            self._add(mark)
        elif mark in (b"{", b"["):
            self._add(mark)
            self._depth += 1
        elif mark and self._depth > 1:
            self._add(mark)
            self._depth -= 1
        elif mark:
            self._end_member()
            self._is_whole = mark != b","

    def _add(self, text: bytes) -> None:
        if self._depth and len(self._member) <= _MEMBER_BYTES:
            self._member += text

    def _end_member(self) -> None:
        if len(self._member) <= _MEMBER_BYTES and self._kept_bytes < _KEPT_BYTES:
            self._members.append(bytes(self._member))
            self._kept_bytes += len(self._member) + 1
        self._member.clear()
