from libc.stdint cimport uint64_t

from dynacache.server.compiled.buffers cimport Output
from dynacache.server.compiled.keys cimport Found

cdef void write_for_get(Output reply, Found* found, uint64_t now_ms) noexcept
cdef void write_for_load(Output reply, Found* found, uint64_t timestamp, bint grants_leases) noexcept
cdef tuple description_of(Found* found, uint64_t now_ms)
