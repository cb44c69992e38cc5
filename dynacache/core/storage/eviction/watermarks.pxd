cimport cython

@cython.final
cdef class _Generation:
    cdef object since_ms
    cdef dict times, highest

@cython.final
cdef class Watermarks:
    cdef public object trace_ms, newest, trace_limit
    cdef readonly dict highest
    cdef dict _untraced
    cdef _Generation _current, _previous

    cpdef of(self, partition)
    cpdef trace(self, partition, fingerprint)
    cdef _time_of(self, name)
    cdef _add_trace(self, partition, fingerprint, time, now_ms)
    cdef _rotate(self, now_ms)

cdef _raise(dict times, partition, time)
