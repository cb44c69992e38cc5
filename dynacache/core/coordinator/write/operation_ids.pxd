cimport cython

from dynacache.core.storage cimport primitives

@cython.final
cdef class OperationIds:
    cdef readonly object limit, lifetime_s
    cdef list _buckets, _old_bytes
    cdef Py_ssize_t _bucket_count, _generation_limit, _young_count, _old_count, _recalled_bucket
    cdef object _rotated_at_s, _recalled_digest

    cpdef remember(self, operation_id, key)
    cpdef bint recall(self, operation_id, key) except -1
    cpdef remember_recalled(self)
