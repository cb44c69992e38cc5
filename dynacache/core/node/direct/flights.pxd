cimport cython
from libc.stdint cimport int64_t

from dynacache.core.node.direct.set_groups cimport Item, Rule, SetGroup
from dynacache.core.coordinator.write.minting cimport Minting
from dynacache.core.coordinator.write.operation_ids cimport OperationIds

cdef int64_t ACK_CONFLICTS_AT, _FLIGHT_COST

@cython.final
cdef class Flight:
    cdef readonly object request_id, digest, check
    cdef readonly int64_t timeout_ms
    cdef readonly double began_s
    cdef readonly list groups
    cdef readonly dict waiting
    cdef int64_t cost

cpdef tuple plain_acknowledgement(request_id, clock)
cpdef bint is_plain_acknowledgement(message) except -1

@cython.final
cdef class Flights:
    cdef readonly dict by_id
    cdef readonly int64_t unanswered_cost
    cdef object _turn, _cluster, _in_flight
    cdef Minting _minting
    cdef OperationIds _operations
    cdef dict _ordered_sets
    cdef Flight _open

    @cython.locals(item=Item)
    cdef add(self, SetGroup group, double now_s)
    @cython.locals(item=Item)
    cdef carry(self, SetGroup group, double now_s)
    @cython.locals(flight=Flight)
    cdef Flight _flight_for(self, SetGroup group, double now_s)
    cdef _store(self, SetGroup group, Item item)
    cdef _fail(self, SetGroup group, Item item, cause)
    cdef depart(self)
    @cython.locals(group=SetGroup)
    cpdef acknowledge(self, Flight flight, peer, double now_s)
    @cython.locals(group=SetGroup)
    cpdef hand_over(self, Flight flight)
    @cython.locals(rule=Rule, item=Item, ordered=dict)
    cdef _answer_if_met(self, Flight flight, SetGroup group)
    @cython.locals(sends=dict)
    cdef list _queue_of(self, connection)

@cython.locals(payload=list)
cdef _board(Flight flight, Item item)
