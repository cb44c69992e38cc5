# cython: binding=False, auto_pickle=False, cdivision=True
"""Separates the gets of a native input from its sets and deletes, so that both can be served without a turn.

An asynchronous client sends the requests of many callers together. Only those on one key must keep their order, so the
gets may go first unless one follows a write of its key. The result is two frames that the client could have sent.
"""

import cython
from cython import Py_ssize_t, bint
from cython.cimports.dynacache.server.compiled.buffers import Input, Output, Span, bytes_of, memory_of, part_of
from cython.cimports.libc.stdint import uint8_t, uint64_t

from dynacache.common.wire import codec, messages
from dynacache.common.wire.requests import KEY_AT

_LENGTH_BYTES = cython.declare(Py_ssize_t, codec.LENGTH_BYTES)
_GET = cython.declare(uint8_t, messages.GET)
_SET = cython.declare(uint8_t, messages.SET)
_DELETE = cython.declare(uint8_t, messages.DELETE)
_STAMP = cython.declare(uint8_t, messages.STAMP)
_KEY_AT = cython.declare(Py_ssize_t, KEY_AT)
_FRAME_LIMIT_BYTES = cython.declare(Py_ssize_t, 64 * 1024)

# The type codes of msgpack.
_FIXARRAY = cython.declare(uint8_t, 0x90)
_FIXARRAY_END = cython.declare(uint8_t, 0xA0)
_NIL = cython.declare(uint8_t, 0xC0)
_FALSE = cython.declare(uint8_t, 0xC2)
_TRUE = cython.declare(uint8_t, 0xC3)
_BIN_8 = cython.declare(uint8_t, 0xC4)
_BIN_16 = cython.declare(uint8_t, 0xC5)
_ARRAY_16 = cython.declare(uint8_t, 0xDC)
_NEGATIVE_FIXINT = cython.declare(uint8_t, 0xE0)


class Frame:
    """Collects encoded requests."""

    def __init__(self) -> None:
        self._output = Output(_FRAME_LIMIT_BYTES)

    def open(self) -> cython.void:
        """Start again."""
        self.count = 0
        self._output.open(_FRAME_LIMIT_BYTES)
        self._output.big_endian(0, _LENGTH_BYTES)
        self._output.big_endian(_ARRAY_16, 1)
        self._output.big_endian(0, 2)

    def add(self, request: Span) -> bint:
        """Append a request. Return False if it has no room."""
        self.count += 1
        self._output.put(request)
        return not self._output.failed

    def close(self) -> Span:
        """Return the frame, which is valid until the next `open`."""
        self._output.fill_in(0, self._output.size - _LENGTH_BYTES, _LENGTH_BYTES)
        self._output.fill_in(_LENGTH_BYTES + 1, self.count, 2)
        return self._output.since(0)


class MixedInput:
    """Splits the input of a native connection that is between two frames."""

    def __init__(self) -> None:
        self._input = Input()
        self._written_keys = set()
        self.gets = Frame()
        self.writes = Frame()

    def frames_of(self, data: object) -> tuple:
        """As `split`, for a caller in Python. Return both frames, or None."""
        if not self.split(memory_of(data)):
            return None
        return bytes_of(self.gets.close()), bytes_of(self.writes.close())

    def split(self, data: Span) -> bint:
        """Fill ``gets`` and ``writes``. Return False unless the input has both, and nothing else."""
        self._input.open(data)
        self._written_keys.clear()
        self.gets.open()
        self.writes.open()
        while self._input.at < data.size:
            if not self._frame(data):
                return False
        return self.gets.count > 0 and len(self._written_keys) > 0

    def _frame(self, data: Span) -> bint:
        frame: Input = self._input
        frame.end = frame.size
        length: Py_ssize_t = frame.big_endian(_LENGTH_BYTES)
        if not 0 < length <= frame.end - frame.at:
            return False
        frame.end = frame.at + length
        count: Py_ssize_t = frame.array()
        for _ in range(count):
            if not self._request(data):
                return False
        return count > 0 and frame.at == frame.end

    def _request(self, data: Span) -> bint:
        request: Input = self._input
        start: Py_ssize_t = request.at
        field_count: Py_ssize_t = request.array()
        kind: uint64_t = request.integer()
        request.integer()  # its id
        if field_count <= _KEY_AT or kind not in (_GET, _SET, _DELETE, _STAMP):
            return False
        if kind == _STAMP:
            request.integer()
        elif kind != _GET:
            self._written_keys.add(bytes_of(request.binary()))
        elif bytes_of(request.binary()) in self._written_keys:
            return False
        self._skip(field_count - _KEY_AT - 1)
        frame: Frame = self.gets if kind == _GET else self.writes
        return not request.failed and frame.add(part_of(data, start, request.at))

    def _skip(self, count: Py_ssize_t) -> cython.void:
        """Pass over fields. The input fails at a type that no plain request has."""
        fields: Input = self._input
        while count > 0:
            count -= 1
            code: uint8_t = fields.big_endian(1)
            if fields.failed:
                break
            if code in (_NIL, _FALSE, _TRUE) or code >= _NEGATIVE_FIXINT:
                continue
            fields.at -= 1
            if _FIXARRAY <= code < _FIXARRAY_END:
                count += fields.array()
            elif code in (_BIN_8, _BIN_16):
                fields.binary()
            else:
                fields.integer()
