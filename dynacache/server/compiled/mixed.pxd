cimport cython

from dynacache.server.compiled.buffers cimport Input, Output, Span

@cython.final
cdef class Frame:
    cdef Output _output
    cdef Py_ssize_t count

    cdef void open(self) noexcept
    cdef bint add(self, Span request) noexcept
    cdef Span close(self) noexcept

@cython.final
cdef class MixedInput:
    cdef Input _input
    cdef set _written_keys
    cdef Frame gets, writes

    cdef bint split(self, Span data) except -1
    cdef bint _frame(self, Span data) except -1
    cdef bint _request(self, Span data) except -1
    cdef void _skip(self, Py_ssize_t count) noexcept
