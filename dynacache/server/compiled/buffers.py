# cython: binding=False, auto_pickle=False, cdivision=True
"""Reads and writes the parts of msgpack and RESP that the compiled loop needs.

Bytes are passed as a ``Span``, which copies nothing. Every function that computes an address checks its bounds.
Nothing raises for bad input or a full buffer. It sets ``failed`` and returns an empty result, so a caller checks once.
"""

import cython
from cython import Py_ssize_t, bint, p_const_uchar, p_uchar, size_t
from cython.cimports.cpython.buffer import PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from cython.cimports.dynacache.server.compiled.buffers import Span, big_endian_at, part_of, span_of
from cython.cimports.libc.stdint import uint8_t, uint64_t
from cython.cimports.libc.stdlib import free, malloc
from cython.cimports.libc.string import memcmp, memcpy

# The type codes of msgpack. The codes after `_BIN_8` and `_UINT_8` each double the width of the number that follows.
_FIXINT_END = cython.declare(uint8_t, 0x80)
_FIXARRAY = cython.declare(uint8_t, 0x90)
_FIXARRAY_LIMIT = cython.declare(uint8_t, 15)
_FALSE = cython.declare(uint8_t, 0xC2)
_TRUE = cython.declare(uint8_t, 0xC3)
_BIN_8 = cython.declare(uint8_t, 0xC4)
_BIN_16 = cython.declare(uint8_t, 0xC5)
_UINT_8 = cython.declare(uint8_t, 0xCC)
_UINT_64 = cython.declare(uint8_t, 0xCF)
_ARRAY_16 = cython.declare(uint8_t, 0xDC)

_DIGITS_LIMIT = cython.declare(cython.int, 5)
"""Enough for the length of any key, and of any value that the direct write takes."""
_LINE_END = cython.declare(uint64_t, int.from_bytes(b"\r\n"))
_CONSTANTS = cython.declare(list, [])


def constant(text: bytes) -> Span:
    """Return the bytes of a module's constant, and keep them for good."""
    _CONSTANTS.append(text)
    return span_of(text)


def memory_of(memory: object) -> Span:
    """Return an object's bytes. They are valid until it is resized or freed."""
    view = cython.declare(cython.Py_buffer)
    PyObject_GetBuffer(memory, cython.address(view), PyBUF_SIMPLE)
    span: Span = Span(cython.cast(p_const_uchar, view.buf), view.len)
    PyBuffer_Release(cython.address(view))
    return span


class Input:
    """A cursor over bytes. It reads from ``at`` up to ``end``, which the caller may set anywhere within ``size``."""

    def open(self, data: Span) -> cython.void:
        """Start on other bytes."""
        self._data = data.data
        self.at = 0
        self.end = self.size = data.size
        self.failed = False

    def take(self, count: Py_ssize_t) -> Span:
        """Read bytes."""
        if self.failed or not 0 <= count <= self.end - self.at:
            self.failed = True
            return Span(self._data, 0)
        self.at += count
        return Span(self._data + self.at - count, count)

    def big_endian(self, count: Py_ssize_t) -> uint64_t:
        """Read an unsigned integer of ``count`` bytes."""
        return big_endian_at(self.take(count), 0, count)

    def accept(self, text: Span) -> bint:
        """Pass over a text if it comes next, and return whether it did."""
        if text.size > self.end - self.at or memcmp(self._data + self.at, text.data, text.size):
            return False
        self.at += text.size
        return True

    def integer(self) -> uint64_t:
        """Read an unsigned msgpack integer."""
        code: uint8_t = self.big_endian(1)
        if _UINT_8 <= code <= _UINT_64:
            return self.big_endian(1 << code - _UINT_8)
        self.failed |= code >= _FIXINT_END
        return code

    def boolean(self) -> bint:
        """Read a msgpack boolean."""
        code: uint8_t = self.big_endian(1)
        self.failed |= not _FALSE <= code <= _TRUE
        return code == _TRUE

    def array(self) -> Py_ssize_t:
        """Read the length of a msgpack array."""
        code: uint8_t = self.big_endian(1)
        if code == _ARRAY_16:
            return self.big_endian(2)
        self.failed |= not _FIXARRAY <= code <= _FIXARRAY + _FIXARRAY_LIMIT
        return 0 if self.failed else code - _FIXARRAY

    def binary(self) -> Span:
        """Read msgpack bytes."""
        code: uint8_t = self.big_endian(1)
        self.failed |= not _BIN_8 <= code <= _BIN_16
        return self.take(self.big_endian(1 if code == _BIN_8 else 2))

    def _accept_line_end(self) -> bint:
        if big_endian_at(Span(self._data, self.end), self.at, 2) != _LINE_END:
            return False
        self.at += 2
        return True

    def length_line(self, marker: uint8_t) -> Py_ssize_t:
        """Read a RESP line with a positive length, without leading zeros."""
        number: Py_ssize_t = 0
        if self.big_endian(1) == marker:
            for _ in range(_DIGITS_LIMIT):
                digit: uint8_t = self.big_endian(1) - ord("0")
                number = 10 * number + digit
                if digit > 9 or not number:
                    break
                if self._accept_line_end():
                    return number
        self.failed = True
        return 0

    def bulk(self) -> Span:
        """Read a RESP string that is not empty."""
        text: Span = self.take(self.length_line(ord("$")))
        self.failed |= not self._accept_line_end()
        return text


class Output:
    """A buffer of a fixed capacity. It encodes msgpack in the shortest form, as the Python encoder does."""

    def __cinit__(self, capacity: Py_ssize_t) -> None:
        self._data = cython.cast(p_uchar, malloc(capacity))
        if not self._data:
            raise MemoryError
        self._capacity = capacity

    def __dealloc__(self) -> None:
        free(self._data)

    def open(self, limit: Py_ssize_t) -> cython.void:
        """Start again, with room for ``limit`` bytes."""
        self._limit = min(limit, self._capacity)
        self.size = 0
        self.failed = False

    def rewind(self, size: Py_ssize_t) -> cython.void:
        """Keep only the first bytes, and go on from there."""
        self.size = max(0, min(size, self.size))
        self.failed = False

    def since(self, start: Py_ssize_t) -> Span:
        """Return what has been written from ``start`` on."""
        return part_of(Span(self._data, self.size), start, self.size)

    def _extend(self, count: Py_ssize_t) -> p_uchar:
        if self.failed or not 0 <= count <= self._limit - self.size:
            self.failed = True
            return cython.NULL
        self.size += count
        return self._data + self.size - count

    def put(self, data: Span) -> cython.void:
        """Write bytes."""
        place: p_uchar = self._extend(data.size)
        if place and data.size:
            memcpy(place, data.data, data.size)

    def big_endian(self, number: uint64_t, count: Py_ssize_t) -> cython.void:
        """Write the lowest ``count`` bytes of a number."""
        if self._extend(count):
            self.fill_in(self.size - count, number, count)

    def fill_in(self, at: Py_ssize_t, number: uint64_t, count: Py_ssize_t) -> cython.void:
        """As `big_endian`, over bytes that have been written."""
        if 0 <= at <= self.size - count:
            place: p_uchar = self._data + at
            while count > 0:
                count -= 1
                place[count] = number & 0xFF
                number >>= 8

    def _sized(self, first_code: uint8_t, number: uint64_t) -> cython.void:
        doublings: cython.int = 0
        while doublings < 3 and number >> (8 << doublings):
            doublings += 1
        self.big_endian(first_code + doublings, 1)
        self.big_endian(number, 1 << doublings)

    def integer(self, number: uint64_t) -> cython.void:
        """Write an unsigned msgpack integer."""
        if number < _FIXINT_END:
            self.big_endian(number, 1)
        else:
            self._sized(_UINT_8, number)

    def array(self, count: Py_ssize_t) -> cython.void:
        """Write the length of a msgpack array, which has 16 bits at most."""
        if count <= _FIXARRAY_LIMIT:
            self.big_endian(_FIXARRAY + count, 1)
        else:
            self.big_endian(_ARRAY_16, 1)
            self.big_endian(count, 2)

    def binary_length(self, size: Py_ssize_t) -> cython.void:
        """Write what precedes msgpack bytes."""
        self._sized(_BIN_8, size)

    def binary(self, data: Span) -> cython.void:
        """Write msgpack bytes."""
        self.binary_length(data.size)
        self.put(data)

    def length_line(self, marker: uint8_t, number: size_t) -> cython.void:
        """Write a RESP line with a length."""
        digit_count: Py_ssize_t = 1
        rest: size_t = number // 10
        while rest:
            digit_count += 1
            rest //= 10
        place: p_uchar = self._extend(1 + digit_count)
        if place:
            place[0] = marker
            while digit_count:
                place[digit_count] = ord("0") + number % 10
                number //= 10
                digit_count -= 1
        self.big_endian(_LINE_END, 2)

    def bulk(self, data: Span) -> cython.void:
        """Write a RESP string."""
        self.length_line(ord("$"), data.size)
        self.put(data)
        self.big_endian(_LINE_END, 2)
