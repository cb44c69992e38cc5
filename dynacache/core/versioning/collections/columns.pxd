cimport cython

from dynacache.common.versioning.encoding cimport filled, picked, with_part

cdef Py_ssize_t _LEAST_ROWS

@cython.final
cdef class Rows:
    cdef readonly Py_ssize_t count
    cdef readonly bytes template, offsets, data

    @cython.locals(index=Py_ssize_t)
    cpdef list between(self, Py_ssize_t start, Py_ssize_t stop)
    @cython.locals(at=Py_ssize_t)
    cpdef Py_ssize_t find(self, bytes row) except -2
    cpdef spliced(self, Py_ssize_t start, Py_ssize_t stop, list rows)
    cdef bytes _part(self, bytes row)
    cdef bytes _row(self, Py_ssize_t index)

cpdef column_of(list items)
@cython.locals(template=bytes, item=bytes, offset=Py_ssize_t)
cpdef rows_of(list items)
@cython.locals(rows=Rows)
cpdef Py_ssize_t index_of(column, item) except -2
@cython.locals(rows=Rows, changed=list)
cpdef spliced(column, Py_ssize_t start, Py_ssize_t stop, list items)
@cython.locals(rows=Rows)
cpdef list to_fields(column)
cpdef from_fields(list fields)
