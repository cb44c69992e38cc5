cimport cython
from libc.stdint cimport int64_t

cdef int64_t ACTIVE_ACTORS, ENTRY_BYTES, ENTRY_COUNT_AT, HEADER_BYTES, MAY_BE_OUTLIVED, TAGGED
cdef int64_t _N_AT, _SHARED_ABOVE_BYTES, _WRITER_AT
cdef object N_LIMIT, _OWN, _WIRE, _pack_next, _pack_single, _read_first
cdef dict _OWN_VALUES
cdef list _VALUE_HEADS

cpdef tuple write(old, issuer, time, expire_ms, int64_t flags, payload, now_ms, context=*, history_unknown=*)

@cython.locals(count=int64_t, held_flags=int64_t, outlived=object)
cdef tuple _supersede(kind, old, issuer, time, expire_ms, int64_t flags, payload, now_ms, history_unknown)
