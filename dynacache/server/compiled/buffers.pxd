cimport cython
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp

cdef struct Span:  # bytes that another object owns
    const uint8_t* data
    Py_ssize_t size

cdef inline Span span_of(bytes text) except *:
    return Span(<const uint8_t*> text, len(text))

cdef inline bytes bytes_of(Span span):
    return span.data[: span.size] if span.size else b""

cdef inline Span part_of(Span span, Py_ssize_t start, Py_ssize_t end) noexcept:
    # It is empty unless it lies within the span.
    return Span(span.data + start, end - start) if 0 <= start <= end <= span.size else Span(span.data, 0)

cdef inline bint are_equal(Span one, Span other) noexcept:
    return one.size == other.size and (not one.size or not memcmp(one.data, other.data, one.size))

cdef inline uint64_t big_endian_at(Span span, Py_ssize_t at, Py_ssize_t count) noexcept:
    # This and the next return 0 for a number that is not within the span.
    cdef uint64_t number = 0
    cdef Py_ssize_t index
    if 0 <= at <= span.size - count:
        for index in range(count):
            number = number << 8 | span.data[at + index]
    return number

cdef inline uint32_t little_endian_at(Span span, Py_ssize_t at) noexcept:
    if not 0 <= at <= span.size - 4:
        return 0
    cdef const uint8_t* data = span.data + at
    return data[0] | data[1] << 8 | data[2] << 16 | <uint32_t> data[3] << 24

cdef Span constant(bytes text) except *
cdef Span memory_of(object memory) except *

@cython.final
cdef class Input:
    cdef const uint8_t* _data
    cdef Py_ssize_t at, end, size
    cdef bint failed

    cdef void open(self, Span data) noexcept
    cdef Span take(self, Py_ssize_t count) noexcept
    cdef uint64_t big_endian(self, Py_ssize_t count) noexcept
    cdef bint accept(self, Span text) noexcept
    cdef uint64_t integer(self) noexcept
    cdef bint boolean(self) noexcept
    cdef Py_ssize_t array(self) noexcept
    cdef Span binary(self) noexcept
    cdef bint _accept_line_end(self) noexcept
    cdef Py_ssize_t length_line(self, uint8_t marker) noexcept
    cdef Span bulk(self) noexcept

@cython.final
cdef class Output:
    cdef uint8_t* _data
    cdef Py_ssize_t _capacity, _limit, size
    cdef bint failed

    cdef void open(self, Py_ssize_t limit) noexcept
    cdef void rewind(self, Py_ssize_t size) noexcept
    cdef Span since(self, Py_ssize_t start) noexcept
    cdef uint8_t* _extend(self, Py_ssize_t count) noexcept
    cdef void put(self, Span data) noexcept
    cdef void big_endian(self, uint64_t number, Py_ssize_t count) noexcept
    cdef void fill_in(self, Py_ssize_t at, uint64_t number, Py_ssize_t count) noexcept
    cdef void _sized(self, uint8_t first_code, uint64_t number) noexcept
    cdef void integer(self, uint64_t number) noexcept
    cdef void array(self, Py_ssize_t count) noexcept
    cdef void binary_length(self, Py_ssize_t size) noexcept
    cdef void binary(self, Span data) noexcept
    cdef void length_line(self, uint8_t marker, size_t number) noexcept
    cdef void bulk(self, Span data) noexcept
