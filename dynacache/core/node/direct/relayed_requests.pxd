cimport cython

cdef Py_ssize_t KEY_AT, RID_AT, _FORWARD_LENGTH, _REPLY_LENGTH

@cython.final
cdef class RelayedRequests:
    cdef readonly dict by_client
    cdef object _reads, _turn, _local, _cluster, _forwarder, _in_flight
    cdef dict _unsent

    cpdef peer_for(self, routing, sent_key, Py_ssize_t partition, double now_s)
    cpdef start(self, client, peer, list message, stored_key, double now_s)
    cpdef bint take_update(self, client, route, message, stored_key) except -1
    cpdef Py_ssize_t unanswered_count(self) except -1
    cdef _relay(self, client, peer, message, stored_key, double now_s)
    cdef _count(self, list message)
    cpdef dict take_sends(self)
    cpdef double end_call(self) except? -1
    cpdef list requests_in(self, list message, long long wall_ms)
    cpdef bint may_answer(self, peer, list message) except -1
    cpdef answer(self, peer, list request)
    cpdef reply_with(self, list requests, list replies)
    cpdef list replies_in(self, peer, list message, long long wall_ms)
    cpdef answered_by(self, list reply)
    cpdef finish(self, relayed)
    cdef _observe(self, clock, long long wall_ms)

cdef bint _names_any(list requests, dict keys) except -1
cdef bint _are_messages(items) except -1
