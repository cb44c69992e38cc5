cimport cython

from dynacache.core.node.direct.flights cimport plain_acknowledgement

cdef Py_ssize_t _WRITE_LENGTH

@cython.final
cdef class DirectReplica:
    cdef object _replica, _replica_reads, _record_filter, _turn, _clock, _counters, _local, _hints, _partition_of
    cdef object _shift, _merge
    cdef bint _is_filtering

    cpdef renew(self)
    cdef bint trusts(self, peer) except -1
    cdef bint take(self, connection, message) except -1
    cdef bint _take_write(self, connection, message) except -1
    cdef bint _take_read(self, connection, message) except -1
    cdef bint _are_small(self, list keys) except -1

cpdef bint is_for_replica(message) except -1
cdef bint _is_plain_write(message) except -1
