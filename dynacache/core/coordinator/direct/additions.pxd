cimport cython

from dynacache.core.coordinator.direct.flights cimport Flights
from dynacache.core.coordinator.direct.runs cimport Item, Rule, Run, rule_for

cdef Py_ssize_t COST_UNIT_BYTES, RID_AT

@cython.final
cdef class UpdatePlan:
    cdef object namespace, request, ttl_ms, check
    cdef bint may_be_task

@cython.final
cdef class RoutedUpdate:
    cdef object connection, message, key, partition, route
    cdef UpdatePlan plan

    cpdef request(self)

@cython.final
cdef class Additions:
    cdef readonly list unsent
    cdef object _updater, _lateness, _may_begin, _turn, _cluster, _local, _store, _key_events, _backlogs, _slow_ms
    cdef Flights _flights
    cdef dict _rules

    @cython.locals(item=Item, run=Run)
    cdef bint take(self, RoutedUpdate update, origin) except -1
    cdef bint _needs_transaction(self, key, held) except -1
    cdef bint _is_late(self, RoutedUpdate update, origin) except -1
    cdef Rule _rule_of(self, RoutedUpdate update)
    cdef _apply(self, RoutedUpdate update, held)
    @cython.locals(run=Run)
    cdef send(self)
    cpdef _transaction_of(self, RoutedUpdate update, held, stored, origin, stored_s)
