cimport cython

from dynacache.server.compiled.buffers cimport Output
from dynacache.server.compiled.http_response cimport HttpHit
from dynacache.server.compiled.lookup cimport Permit
from dynacache.server.compiled.read cimport RemoteGet
from dynacache.server.compiled.write cimport Write
from dynacache.core.node.direct.relayed_requests cimport RelayedRequests

@cython.final
cdef class Relay:
    cdef RelayedRequests reads
    cdef Write _write
    cdef HttpHit _http_hit
    cdef Output _output
    cdef object _loop, _local, _encoder, _monotonic
    cdef dict _by_number, _flows, _unreserved

    cdef bint start(self, Permit permit, object client, RemoteGet get, double now_s) except -1
    cdef bint _is_admitted(self, object client, RemoteGet get) except -1
    cdef int _meter(self, object number, list message, double now_s) except -1
    cdef int end_round(self) except -1
    cdef int end_call(self) except -1
    cdef int finish_all(self, list replies) except -1
    cdef bint _finish_additions(self, object number, list replies) except -1
    cdef bint _finish(self, object relayed, list reply) except -1
    cdef bytes _http_response(self, object http, list reply, object began_s)
