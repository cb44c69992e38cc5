cimport cython

from dynacache.core.node.direct.flights cimport Flights
from dynacache.core.node.direct.set_groups cimport Item, Rule, SetGroup, rule_for
from dynacache.core.storage.whole_records cimport as_whole

cdef Py_ssize_t COST_UNIT_BYTES, RID_AT

@cython.final
cdef class UpdatePlan:
    cdef object namespace, request, ttl_ms, check
    cdef bint is_add, is_direct, may_be_task

    cdef _plan_addition(self, request)

@cython.final
cdef class RoutedUpdate:
    cdef object connection, message, key, partition, route, parsed
    cdef bint is_behind
    cdef UpdatePlan plan

    cpdef request(self)

@cython.final
cdef class KeyAdditions:
    cdef list updates, origins, results, sent
    cdef object before, stored, check, stored_s
    cdef Rule rule

    @cython.locals(update=RoutedUpdate)
    cdef list answers(self)
    @cython.locals(first=RoutedUpdate)
    cdef bint has_room_for(self, RoutedUpdate update) except -1

@cython.final
cdef class Additions:
    cdef readonly dict unsent
    cdef object _updater, _lateness, may_begin, _turn, _cluster, _local, _store, _key_events, _backlogs, _slow_ms
    cdef object _operations, _random, _table
    cdef bint _has_zones
    cdef Flights _flights
    cdef dict _rules
    cdef Py_ssize_t _whole_bytes

    @cython.locals(earlier=KeyAdditions)
    cdef bint take(self, RoutedUpdate update, origin, bint is_read=*) except -1
    cdef bint needs_transaction(self, key, held) except -1
    cdef bint is_followed(self, key) except -1
    cdef bint _is_late(self, RoutedUpdate update, origin) except -1
    cdef Rule rule_of(self, route, level)
    cdef Py_ssize_t _whole_limit_bytes(self) except -1
    cdef _create(self, RoutedUpdate update)
    cdef _apply(self, RoutedUpdate update, held)
    cdef _count(self, delta, held, time, expire_ms)
    cdef _perform(self, RoutedUpdate update, held, time, expire_ms)
    @cython.locals(group=SetGroup)
    cdef send(self)
    @cython.locals(first=RoutedUpdate, item=Item, group=SetGroup)
    cdef SetGroup _group_of(self, KeyAdditions additions)
    @cython.locals(first=RoutedUpdate, update=RoutedUpdate)
    cpdef tuple _transaction_of(self, KeyAdditions additions)
