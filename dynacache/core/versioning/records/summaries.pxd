cimport cython
from libc.stdint cimport int64_t

from dynacache.common.versioning.encoding cimport part, read_counts, read_header, unpack

cdef int64_t COLLECTED, ENTRY_BYTES, EXPIRY_END, HEADER_BYTES, KIND_AT, RECORD_FLAGS_AT, TIME_AT
cdef int64_t _COUNTS_BYTES, _COUNT_AT, _FIELD_COUNT
cdef object COUNTER, COUNTER_BITS, TAGGED, TOMBSTONE, _new_hash

cpdef bytes packed_head(record)
@cython.locals(version=list, oldest=object)
cpdef tuple age_and_tags(record)
