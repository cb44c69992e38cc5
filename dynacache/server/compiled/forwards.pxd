cimport cython

from dynacache.server.compiled.lookup cimport Lookup, Permit
from dynacache.server.compiled.read cimport Read
from dynacache.server.compiled.relay cimport Relay
from dynacache.server.compiled.write cimport Write
from dynacache.core.node.direct.relayed_requests cimport RelayedRequests

@cython.final
cdef class Forwards:
    cdef Read _read
    cdef Lookup _lookup
    cdef Relay _relay
    cdef RelayedRequests _reads
    cdef Write _write
    cdef Permit _permit
    cdef object _turn, _local, _encoder

    cdef bint take(self, object peer, list message, double now_s, long long wall_ms) except -1
    cdef int _answer_leading(self, object peer, list requests) except -1
    cdef list _hit(self, list request)
    cdef object _other(self, object number, list request)
