"""Parses a byte stream into Redis commands: arrays of bulk strings, or inline commands as typed into telnet.

The commands do not depend on how the stream was divided into reads. Memory grows only with the bytes that have
arrived. A command that turns out larger than the limit is not held whole, but passed on in portions.

Most reads hold whole commands with no CRLF inside an argument. Those are split by one call into C, and each announced
length is then compared with the real one. Input that fails this check is parsed by position.
"""

import re
from collections.abc import Sequence
from typing import Final, NoReturn

import attrs

from dynacache.common.wire.messages import USER_KEY_LIMIT_BYTES

LINE_LIMIT_BYTES: Final = 64 * 1024
"""The longest inline command or header."""
ARGUMENT_BYTES: Final = 128
"""The overhead that each argument adds to the size of a command, besides its length."""

PROTOCOL_LIMIT_BYTES: Final = 512 * 1024 * 1024
"""As in Redis, a longer argument is malformed. Nobody waits for it to arrive."""

DISCARDED: Final = bytes(USER_KEY_LIMIT_BYTES + 1)
"""Stands for a word of an oversized command that is too long to be a key."""

_KEPT_WORDS_COUNT: Final = 8
"""The words of an oversized command among which its first key and its options are looked for."""
_PORTION_COUNT: Final = 1_024
_SPLIT_LIMIT_COUNT: Final = 64
"""The most words of a command that is parsed by splitting."""
_LINE_COUNTS: Final = {b"*%d" % count: 2 * count + 1 for count in range(1, _SPLIT_LIMIT_COUNT + 1)}
"""The number of lines of a command, by its first line. Each word has a header line and a data line."""
_UNIFORM_MIN_LINES: Final = 20
"""From this many lines on, a read is first tried as a uniform pipeline."""
_LENGTH: Final = re.compile(rb"[*$](0|-?[1-9][0-9]{0,17})\r")
_WORD: Final = re.compile(rb"""([^\s"']*+)(?:"((?:\\.|[^"\\])*+)"|'((?:\\'|[^'])*+)')?(?:\s+|\Z)""", re.DOTALL)
_ESCAPE: Final = re.compile(rb"\\(x[0-9a-fA-F]{2}|.)", re.DOTALL)
_ESCAPED: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}


class _Headers(dict[int, bytes]):
    """The header of a bulk string, by its length."""

    def __missing__(self, length: int) -> bytes:
        return b"$%d" % length


_HEADERS: Final = _Headers({length: b"$%d" % length for length in range(1025)})


class _Malformed(Exception):
    """The input violates the protocol, so the start of the next command is unknown."""


@attrs.define(eq=False)
class Oversized:
    """A command that is larger than the limit."""

    first_words: list[bytes] = attrs.field(factory=list)
    word_count: int = 0
    """The words that have arrived."""
    size_bytes: int = 0
    """The sum of their lengths."""
    is_malformed: bool = False
    """The stream ends within it."""


class Portion(list[bytes]):
    """Takes the place of some words of an oversized command. As a list it has one empty word, which is no command."""

    def __init__(self, command: Oversized) -> None:
        super().__init__([b""])
        self.command = command
        self.start = command.word_count
        """The position of its first word in the command."""
        self.words: list[bytes] = []
        self.is_last = False


@attrs.define(eq=False)
class Parser:
    """An incremental parser for the input of one connection."""

    limit_bytes: int
    """The size limit of one command."""
    error: str | None = attrs.field(default=None, init=False)
    """Why the stream cannot be parsed any further."""
    _buffer: bytearray = attrs.field(factory=bytearray, init=False)
    """The input that has not been parsed yet."""
    _wanted_bytes: int = attrs.field(default=0, init=False)
    """The length that the buffer needs to complete its argument, if that is known."""
    _arguments: list[bytes] = attrs.field(factory=list, init=False)
    """The arguments of the incomplete command so far."""
    _arguments_bytes: int = attrs.field(default=0, init=False)
    _missing_count: int = attrs.field(default=0, init=False)
    """The number of arguments that the incomplete command still needs."""
    pending_bytes: int = attrs.field(default=0, init=False)
    """What the incomplete command holds so far, or 0 between commands."""
    portion: Portion | None = attrs.field(default=None, init=False)
    """The latest words of the incomplete command, if that is oversized."""
    _portions: list[Portion] = attrs.field(factory=list, init=False)
    """The full portions before it that have not been returned yet."""
    _discarding_bytes: int | None = attrs.field(default=None, init=False)
    """What has yet to arrive of an argument that is being discarded, without its CRLF."""

    def feed(self, data: bytes) -> list[Sequence[bytes]]:
        """Return the commands that ``data`` completes. After malformed input, set `error` and return no more."""
        commands: list[Sequence[bytes]] = []
        if self.error is not None:
            return commands
        if not self.pending_bytes:
            data = self._split(data, commands)
            if not data:
                return commands
        elif self._buffer:
            self._buffer += data
            if len(self._buffer) < self._wanted_bytes:
                self.pending_bytes += len(data)
                return commands
            data = bytes(self._buffer)
            self._buffer = bytearray()
        try:
            self._parse(data, commands)
        except _Malformed as error:
            if self.portion:  # it is refused and reported like one that has ended
                self.portion.command.is_malformed = True
                commands += self._end_portions(self.portion)
            self.error = f"Protocol error: {error}"
            self._arguments = []
            self.pending_bytes = 0
        return commands

    def _split(self, data: bytes, commands: list[Sequence[bytes]]) -> bytes:
        """Fast path: append the leading commands that can be split at CRLF, and return the remaining input."""
        if len(data) + _SPLIT_LIMIT_COUNT * ARGUMENT_BYTES > self.limit_bytes:
            return data
        lines = data.split(b"\r\n")
        at = 0
        last = len(lines) - 1
        if last >= _UNIFORM_MIN_LINES:
            at = _split_uniform(lines, commands)
        while at < last:
            end = at + _LINE_COUNTS.get(lines[at], last + 1)
            if end > last:  # the command is incomplete, inline or too long
                break
            command = lines[at + 2 : end : 2]
            header = at + 1
            for argument in command:
                if lines[header] != _HEADERS[len(argument)]:
                    return b"\r\n".join(lines[at:])
                header += 2
            commands.append(command)
            at = end
        if at == last:
            return lines[at]
        return b"\r\n".join(lines[at:])

    def _parse(self, data: bytes, commands: list[Sequence[bytes]]) -> None:
        """General path: append the complete commands, and buffer the remaining input."""
        at = 0
        may_split = self.pending_bytes > 0
        self._wanted_bytes = 0
        while at < len(data):
            if self._discarding_bytes:
                discarded_bytes = min(self._discarding_bytes, len(data) - at)
                self._discarding_bytes -= discarded_bytes
                at += discarded_bytes
                continue
            end = data.find(b"\n", at, at + LINE_LIMIT_BYTES)
            if end < 0:
                if len(data) - at >= LINE_LIMIT_BYTES:
                    raise _Malformed("too big inline request")
                break
            if self._missing_count:
                argument_end = self._take_argument(data, at, end)
                if argument_end == at:
                    break
                at = argument_end
                if not self._missing_count:
                    commands += self._end_portions(self.portion) if self.portion else [self._arguments]
                    self._arguments = []
                    self._arguments_bytes = 0
                    if may_split:  # the command that an earlier read began is complete
                        data = self._split(data[at:], commands)
                        at = 0
                        may_split = False
                continue
            if data[at] == ord("*"):
                self._begin_array(_parse_length(data, at, end, "multibulk"))
            else:
                words = _split_inline(data[at:end])
                if words:
                    commands.append(words)
            at = end + 1
        commands += self._portions
        self._portions.clear()
        self._buffer += memoryview(data)[at:]
        self.pending_bytes = self._arguments_bytes + len(self._buffer)

    def _begin_array(self, count: int) -> None:
        if count * ARGUMENT_BYTES > PROTOCOL_LIMIT_BYTES:
            self._refuse_length(f"multibulk length: the limit is {self.limit_bytes // ARGUMENT_BYTES} arguments")
        if count > 0:
            self._missing_count = count
            self._arguments_bytes = 1  # keeps `pending_bytes` above 0 until the first argument arrives

    def _take_argument(self, data: bytes, at: int, end: int) -> int:
        """Take the argument whose header is ``data[at:end]``. Return where it ends, or ``at`` if it is incomplete."""
        if self._discarding_bytes is not None:
            return self._end_discarded_argument(data, at, end)
        if data[at] != ord("$"):
            raise _Malformed(f"expected '$', got {chr(data[at])!a}")
        size = _parse_length(data, at, end, "bulk")
        if size < 0:
            raise _Malformed("invalid bulk length")
        if not self.portion and self._arguments_bytes + size + ARGUMENT_BYTES > self.limit_bytes:
            self._begin_portions()
        if self.portion and size > USER_KEY_LIMIT_BYTES:
            self._discard_argument(size)
            return end + 1
        stop = end + 1 + size
        if stop + 2 > len(data):
            self._wanted_bytes = stop + 2 - at
            return at
        if data[stop : stop + 2] != b"\r\n":
            raise _Malformed("expected CRLF after a bulk string")
        if self.portion:
            self._add_to_portion([data[end + 1 : stop]], size)
        else:
            self._arguments.append(data[end + 1 : stop])
            self._arguments_bytes += size + ARGUMENT_BYTES
        self._missing_count -= 1
        return stop + 2

    def _discard_argument(self, size: int) -> None:
        self._add_to_portion([DISCARDED], size)  # first, because a refusal takes its cause from the sizes
        if size > PROTOCOL_LIMIT_BYTES:
            self._refuse_length(f"bulk length: a command can have at most {self.limit_bytes} bytes")
        self._discarding_bytes = size

    def _begin_portions(self) -> None:
        """Turn the arguments so far into portions."""
        self.portion = Portion(Oversized())
        for at in range(0, len(self._arguments), _PORTION_COUNT):
            words = self._arguments[at : at + _PORTION_COUNT]
            kept = [word if len(word) <= USER_KEY_LIMIT_BYTES else DISCARDED for word in words]
            self._add_to_portion(kept, sum(map(len, words)))
        self._arguments = []
        self._arguments_bytes = 1

    def _add_to_portion(self, words: list[bytes], size_bytes: int) -> None:
        assert self.portion is not None
        command = self.portion.command
        if len(self.portion.words) >= _PORTION_COUNT:
            self._portions.append(self.portion)
            self.portion = Portion(command)
        self.portion.words += words
        command.first_words += words[: _KEPT_WORDS_COUNT - len(command.first_words)]
        command.word_count += len(words)
        command.size_bytes += size_bytes

    def _end_portions(self, last: Portion) -> list[Portion]:
        last.is_last = True
        portions = [*self._portions, last]
        self._portions.clear()
        self.portion = None
        return portions

    def _end_discarded_argument(self, data: bytes, at: int, end: int) -> int:
        if data[at:end] != b"\r":
            raise _Malformed("expected CRLF after a bulk string")
        self._discarding_bytes = None
        self._missing_count -= 1
        return end + 1

    def _refuse_length(self, reason: str) -> NoReturn:
        """End the stream at a command that is too large even to discard."""
        if not self.portion:
            self._begin_portions()
        raise _Malformed(f"invalid {reason}")


def _split_uniform(lines: list[bytes], commands: list[Sequence[bytes]]) -> int:
    """Fast path: append a pipeline whose commands all have the same number of words. Return the lines consumed.

    The lines form a table with one command per row, which is checked column by column.
    """
    array_header = lines[0]
    width = _LINE_COUNTS.get(array_header, len(lines))
    count = (len(lines) - 1) // width
    end = count * width
    if not count or lines[:end:width].count(array_header) < count:
        return 0
    columns = [lines[first:end:width] for first in range(2, width, 2)]
    for index, column in enumerate(columns):
        expected_headers = list(map(_HEADERS.__getitem__, map(len, column)))
        if lines[2 * index + 1 : end : width] != expected_headers:
            return 0
    commands += zip(*columns, strict=True)
    return end


def _parse_length(data: bytes, at: int, end: int, kind: str) -> int:
    """Parse the header of an array or a bulk string."""
    match = _LENGTH.fullmatch(data, at, end)
    if match is None:
        raise _Malformed(f"invalid {kind} length")
    return int(match[1])


def _split_inline(line: bytes) -> list[bytes]:
    """Split an inline command. Double quotes allow escapes such as ``\\n`` and ``\\xff``; single quotes do not."""
    line = line.strip()
    at = 0
    words = []
    while at < len(line):
        match = _WORD.match(line, at)
        if match is None:
            raise _Malformed("unbalanced quotes in request")
        unquoted, double_quoted, single_quoted = match.groups(b"")
        double_quoted = _ESCAPE.sub(_unescape, double_quoted)
        single_quoted = single_quoted.replace(b"\\'", b"'")
        words.append(unquoted + double_quoted + single_quoted)
        at = match.end()
    return words


def _unescape(match: re.Match[bytes]) -> bytes:
    escape = match[1]
    if len(escape) == 1:
        return _ESCAPED.get(escape, escape)
    hex_digits = escape.removeprefix(b"x")
    return bytes([int(hex_digits, 16)])
