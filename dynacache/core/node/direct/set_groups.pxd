cimport cython
from libc.stdint cimport int64_t

from dynacache.core.coordinator.write.operation_ids cimport OperationIds
from dynacache.core.storage cimport primitives

cdef Py_ssize_t FILL_LENGTH, OPERATION_ID_LIMIT_BYTES, USER_KEY_LIMIT_BYTES, _MANY_LENGTH, _STAMP_LENGTH, _TAGS_AT
cdef int64_t FILL, TAGGED, _ONE, _QUORUM

@cython.final
cdef class Rule:
    cdef readonly object quorum
    cdef object route, first
    cdef tuple peers
    cdef bint awaits_all
    cdef Py_ssize_t spare_count

    @cython.locals(missing_count=Py_ssize_t)
    cdef bint is_met(self, dict waiting) except -1

cpdef Rule rule_for(cluster, route, level)

@cython.final
cdef class Item:
    cdef readonly object rid, key, partition, record
    cdef readonly Rule rule
    cdef object sent_key, payload, ttl_ms, operation_id, held, result
    cdef int64_t flags
    cdef bint is_described, is_delete
    cdef dict metadata

    cpdef reply(self, rid)

@cython.final
cdef class SetGroup:
    cdef readonly object connection, many_rid, check, make_transaction
    cdef readonly list items, failed, answers
    cdef readonly bint is_answered
    cdef list rules
    cdef object fill
    cdef readonly int64_t timeout_ms, cost

@cython.final
cdef class _SetOptions:
    cdef object namespace, stored_head
    cdef int64_t level, timeout_ms
    cdef bint is_patient, may_await_first
    cdef dict rules

@cython.final
cdef class SetGroups:
    cdef object _fast_path, _cluster, _key_order, _hints, _covers, _policy, _store, _deletes
    cdef OperationIds _operations
    cdef dict _policies, _options, _rules, _proposed
    cdef list _routes
    cdef bytes _head
    cdef double _age_ms
    cdef bint wants_time, _is_ordered, _may_retry, _has_deletes
    cdef int64_t _shift, _age_limit_ms, _value_limit_bytes

    cdef list groups_of(self, connection, list messages, covers, double now_s)
    @cython.locals(group=SetGroup)
    cdef bint _add(self, list groups, message, double now_s) except -1
    cdef bint _read_stamp(self, stamp, double now_s) except -1
    cdef bint _add_many(self, SetGroup group, message) except -1
    cdef bint _add_single(self, SetGroup group, message) except -1
    @cython.locals(item=Item)
    cdef bint _add_delete(self, SetGroup group, message) except -1
    @cython.locals(item=Item, options=_SetOptions)
    cdef bint _add_set(self, SetGroup group, message) except -1
    cdef bint _enter_namespace(self, key) except -1
    cdef _SetOptions _options_of(self, tuple given, message)
    @cython.locals(rule=Rule)
    cdef bint _place(self, SetGroup group, Item item, _SetOptions options) except -1
    cdef bint _is_diverted(self, Item item) except -1
    cdef bint _is_first_attempt(self, Item item) except -1
    cdef bint _admit_fill(self, SetGroup group, Item item, message) except -1

@cython.locals(group=SetGroup, item=Item)
cdef bint _deletes_a_written_key(list groups) except -1
@cython.locals(group=SetGroup, item=Item)
cdef bint _repeats_an_operation(list groups) except -1
