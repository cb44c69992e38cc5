cimport cython

from dynacache.server.compiled.lookup cimport Permit

@cython.final
cdef class SocketPermit(Permit):
    cdef object connection, tls
    cdef int descriptor
    cdef bint may_write, is_reading
    cdef bint may_be_waiting  # it may have unanswered requests that a read must not overtake
    cdef double heard_s
    cdef Py_ssize_t received_bytes, sent_bytes

    cdef int hand_back(self) except -1

@cython.final
cdef class Permits:
    cdef dict by_descriptor
    cdef dict _valid_grants  # by verifier, each checked token's grant, and its ``covers`` if it has limits
    cdef dict _flows
    cdef object _loop, _transport, _key_order, _router

    cdef SocketPermit issue(self, object connection)
    cdef bint _is_in_order(self, object connection) except -1
    cdef bint is_waiting(self, SocketPermit permit) except -1
    cdef int withdraw(self) except -1
