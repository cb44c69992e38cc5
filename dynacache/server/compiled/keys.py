# cython: binding=False, auto_pickle=False, cdivision=True
"""Hashes and places keys as ``common.placement.partitions`` does, and logs the keys that have been read."""

from binascii import crc_hqx

import cython
from cython import Py_ssize_t
from cython.cimports.dynacache.server.compiled.buffers import Output, Span, bytes_of, part_of
from cython.cimports.dynacache.server.compiled.keys import Found, Outcome, hash_of, p_Found
from cython.cimports.libc.stdint import uint8_t, uint32_t
from cython.cimports.libc.stdlib import free, malloc

from dynacache.common.namespaces import names
from dynacache.common.placement import partitions

_HASH_BITS = cython.declare(cython.int, partitions.HASH_BITS)
_SLOT_BITS = cython.declare(cython.int, partitions.SLOT_BITS)
_COLOCATED = cython.declare(uint8_t, names.COLOCATED)
_SLOTTED = cython.declare(uint8_t, names.SLOTTED)
_MAX_LAYOUT = cython.declare(uint8_t, names.MAX_LAYOUT)
_CRC_OF_BYTE = cython.declare(cython.ushort[256], [crc_hqx(bytes([byte]), 0) for byte in range(256)])

_LOG_LIMIT_KEYS = cython.declare(Py_ssize_t, 4096)
_LOG_LIMIT_BYTES = cython.declare(Py_ssize_t, 384 * 1024)
"""Python reads the rest of a longer pipeline."""


@cython.cfunc
@cython.exceptval(check=False)
def _index_of(text: Span, byte: uint8_t, start: Py_ssize_t) -> Py_ssize_t:
    """Return the first position of a byte from ``start`` on, or -1."""
    at: Py_ssize_t
    for at in range(start, text.size):
        if text.data[at] == byte:
            return at
    return -1


@cython.cfunc
@cython.exceptval(check=False)
def _slot_of(name: Span) -> uint32_t:
    """As ``slot_of``, with the two unused bits of the CRC above the slot."""
    start: Py_ssize_t = _index_of(name, ord("{"), 0) + 1
    end: Py_ssize_t = _index_of(name, ord("}"), start) if start else 0
    if end > start:
        name = part_of(name, start, end)
    crc: cython.ushort = 0
    at: Py_ssize_t
    for at in range(name.size):
        crc = crc << 8 ^ _CRC_OF_BYTE[crc >> 8 ^ name.data[at]]
    return crc


def partition_of(key: Span, start: Py_ssize_t, hashed: uint32_t, shift: cython.int) -> uint32_t:
    """As ``partition_of_key``, for a valid stored key with this hash whose namespace prefix ends at ``start``."""
    if not 0 < start < key.size:
        return hashed >> shift
    layout: uint8_t = key.data[start - 1] if key.data[start - 1] <= _MAX_LAYOUT else 0
    if layout >= _SLOTTED:
        hashed = _slot_of(part_of(key, start, key.size)) << _HASH_BITS - _SLOT_BITS
    elif layout >= _COLOCATED:
        hashed = hash_of(part_of(key, 0, start))
    elif key.data[start] == ord("{"):
        end: Py_ssize_t = _index_of(key, ord("}"), start)
        if end > start + 1:
            hashed = hash_of(part_of(key, 0, end + 1))
    return (hashed >> shift) + (layout % _COLOCATED << _HASH_BITS - shift)


class KeyLog:
    """The keys that have been found and not reported, in memory of a fixed size.

    The first ``counted`` entries have been answered, and Python sees them as a sequence of keys as they were sent. The
    others, up to ``size``, are *pending*: they belong to the request that is being read.
    """

    def __cinit__(self) -> None:
        self.entries = cython.cast(p_Found, malloc(_LOG_LIMIT_KEYS * cython.sizeof(Found)))
        if not self.entries:
            raise MemoryError
        self._text = Output(_LOG_LIMIT_BYTES)
        self.clear()

    def __dealloc__(self) -> None:
        free(self.entries)

    def __len__(self) -> int:
        return self.counted

    def __getitem__(self, at: Py_ssize_t) -> bytes:
        if not 0 <= at < self.counted:
            raise IndexError(at)
        return bytes_of(self.entries[at].sent)

    def reserve(self) -> p_Found:
        """Add a pending entry for the caller to fill in, or return NULL if the log is full."""
        if self.size == _LOG_LIMIT_KEYS:
            return cython.NULL
        self.size += 1
        return self.entries + self.size - 1

    def join(self, head: Span, rest: Span) -> Span:
        """Return a copy of a key that lasts as long as its entry. It is empty if the log is full."""
        start: Py_ssize_t = self._text.size
        if head.size:
            self._text.put(head)
        self._text.put(rest)
        return self._text.since(self._text.size if self._text.failed else start)

    def keep_pending(self) -> cython.void:
        """End a request that has been answered. Its absent keys have not."""
        at: Py_ssize_t
        for at in range(self.counted, self.size):
            if self.entries[at].outcome != Outcome.ABSENT:
                if at != self.counted:
                    self.entries[self.counted] = self.entries[at]
                self.counted += 1
        self.size = self.counted
        self._counted_bytes = self._text.size

    def drop_pending(self) -> cython.void:
        """End a request that is left to Python."""
        self.size = self.counted
        self._text.rewind(self._counted_bytes)

    def clear(self) -> cython.void:
        """Drop all entries."""
        self.counted = self.size = self._counted_bytes = 0
        self._text.open(_LOG_LIMIT_BYTES)
