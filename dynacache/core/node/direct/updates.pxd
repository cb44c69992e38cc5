cimport cython

from dynacache.core.node.direct.additions cimport Additions, RoutedUpdate, UpdatePlan
from dynacache.core.node.direct.first_writes cimport FirstWrites
from dynacache.core.storage cimport primitives

cdef Py_ssize_t ARGUMENTS_AT, DELTA_AT, KEY_AT, RID_AT, USER_KEY_LIMIT_BYTES, _CALL_AT, _CONDITION_AT, _PAYLOAD_AT

@cython.final
cdef class Updates:
    cdef object _fast_path, _coalescer, _turn, _cluster, _key_order, _forwarder
    cdef Additions _additions
    cdef FirstWrites _first_writes
    cdef dict _forwarded, _plans
    cdef readonly object send

    @cython.locals(update=RoutedUpdate, is_taken=bint)
    cdef list take(self, connection, list messages, hops, origin, covers, relay)
    cdef bint _store(self, RoutedUpdate update, origin) except -1
    cpdef set crowded_keys(self, messages)
    @cython.locals(update=RoutedUpdate)
    cpdef bint serve(self, connection, message, hops, origin, set crowded) except -1
    @cython.locals(update=RoutedUpdate)
    cdef RoutedUpdate locate(self, connection, message, hops)
    @cython.locals(plan=UpdatePlan)
    cdef UpdatePlan _plan_of(self, tuple name, namespace, message, hops)

cpdef bint is_update(message) except -1
cdef bint _has_condition(request) except -1
cdef bint _writes_one_key(request) except -1
cdef bint _is_writing_call(call) except -1
cdef tuple _options_of(message, Py_ssize_t value_limit_bytes)
