cimport cython
from libc.stdint cimport uint64_t

from dynacache.server.compiled.buffers cimport Input, Span
from dynacache.server.compiled.lookup cimport Permit

@cython.final
cdef class SetReader:
    cdef Input _input

    cdef list read(self, Permit permit, Span data, Py_ssize_t limit_count)
    cdef list additions(self, Span data, Py_ssize_t limit_count)
    cdef uint64_t _first_kind(self) noexcept
    cdef list _frames(self, Py_ssize_t limit_count)
    cdef bint has_only_additions(self, Span data) except -1
    cdef list _commands(self, Permit permit, Py_ssize_t limit_count)
    cdef tuple _command(self, bytes head, Py_ssize_t slot)
    cdef uint64_t _ttl_ms(self, uint64_t unit_ms) noexcept
