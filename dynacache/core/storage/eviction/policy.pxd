from libc.stdint cimport int64_t

from dynacache.core.storage.segments cimport Queue
from dynacache.core.storage.tables cimport Table

cdef class EvictionPolicy:
    cdef readonly Table table
    cdef readonly Queue main, small
    cdef public bytearray cells
    cdef public bytes steps, news
    cdef public int64_t mask
    cdef public object reads, on_reads_due, _cell_limit
    cdef public bint is_restoring
    cdef public double newcomer_share
    cdef double _bytes_until_report

    cpdef Queue admit(self, int64_t hashed, int64_t size, bint returned)
    cpdef count_turnover(self, int64_t size)
    cpdef tuple victim(self, spared)
    cdef int use(self, int64_t hashed) except -1
