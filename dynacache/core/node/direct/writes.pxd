cimport cython
from libc.stdint cimport int64_t

from dynacache.core.node.direct.additions cimport Additions
from dynacache.core.node.direct.first_writes cimport FirstWrites
from dynacache.core.node.direct.flights cimport Flights, is_plain_acknowledgement
from dynacache.core.node.direct.set_groups cimport SetGroup, SetGroups
from dynacache.core.node.direct.updates cimport Updates, is_update
from dynacache.core.node.direct.replica cimport DirectReplica, is_for_replica
from dynacache.core.node.direct.relayed_requests cimport RelayedRequests

cdef Py_ssize_t _FORWARD_LENGTH, _GROUP_COST_LIMIT, CLOCK_AT, DIGEST_AT, REQUEST_ID_AT

@cython.final
cdef class DirectWrites:
    cdef readonly Flights flights
    cdef readonly Additions additions
    cdef readonly FirstWrites first_writes
    cdef readonly Updates updates
    cdef readonly object effects
    cdef readonly bint needs_turn, is_gathering
    cdef public object log
    cdef object _reads, _turn, _clock, _key_order, _cluster, _writer, _local, _in_flight, _jobs, _slot_queues
    cdef object _turn_number, _last_id_before, _make_reserve, _max_skew_ms, _max_age_ms, _digest, _lateness, _relay
    cdef dict _lanes, _endings, _sends, _policies
    cdef tuple _other_work, _work_for_turns
    cdef RelayedRequests _relayed
    cdef DirectReplica _replica
    cdef SetGroups _set_groups
    cdef bint _is_steady, _is_in_call, _is_current, _has_written
    cdef double _began_s, _until_s

    cpdef int64_t take_sets(self, connection, list messages, covers, int64_t room, double now_s, wall_ms) except -1
    cpdef list take_updates(self, connection, list messages, covers, double now_s, wall_ms)
    cdef list _add_updates(self, connection, list messages, hops, origin, covers, relay)
    cpdef int64_t unanswered_cost(self) except -1
    cdef bint _may_write_in_turn(self) except -1
    cdef bint _has_steady_state(self) except -1
    cpdef bint take_in_turn(self, connection, list messages) except -1
    cdef bint _begin_gathering(self) except -1
    cpdef send_gathered(self)
    @cython.locals(group=SetGroup, cost=int64_t)
    cdef int64_t _add_sets(self, connection, list messages, covers, int64_t room, double now_s) except -1
    cpdef Py_ssize_t take_from_peer(self, connection, peer, list messages, double now_s, wall_ms) except -1
    cdef bint _take_acknowledgement(self, connection, peer, message, double now_s, wall_ms) except -1
    cdef bint _take_answer(self, connection, peer, message, double now_s, wall_ms) except -1
    cdef bint _take_as_replica(self, connection, peer, message, double now_s, wall_ms) except -1
    cdef bint _take_forward(self, connection, message, double now_s, wall_ms) except -1
    cdef bint _admits(self, peer, clock, double now_s, wall_ms) except -1
    cdef bint _observe(self, clock, wall_ms) except -1
    cdef bint _begin(self, double now_s, wall_ms) except -1
    cdef _begin_call(self, double now_s)
    cdef double _takes_writes_until_s(self, double now_s) except? -1
    cdef _register_flights(self)
    cpdef end_round(self)
    cdef _send_stored(self)
    cpdef dict take_sends(self)
    cdef bint _has_other_work(self) except -1
    cdef bint _release_lanes(self) except -1
    cpdef double end_call(self) except? -1
