cimport cython

from dynacache.core.node.direct.additions cimport Additions, RoutedUpdate
from dynacache.core.node.direct.flights cimport is_plain_acknowledgement
from dynacache.core.node.direct.set_groups cimport Rule
from dynacache.core.coordinator.write.minting cimport Minting
from dynacache.core.storage.engine cimport Engine

cdef Py_ssize_t KEY_AT, KIND_AT, RID_AT, _PAYLOAD_AT

@cython.final
cdef class DirectAdd:
    cdef readonly object key, stored
    cdef RoutedUpdate update
    cdef object deadline_s, began_at, before, sent, reply, inquiry, proposal
    cdef bint has_won

@cython.final
cdef class Creation:
    cdef object key
    cdef list updates, origins
    cdef double deadline_s
    cdef Py_ssize_t answer_count
    cdef bint needs_all

@cython.final
cdef class Refusal:
    cdef RoutedUpdate update
    cdef object held, deadline_s
    cdef Py_ssize_t answer_count
    cdef bint is_open

@cython.final
cdef class FirstWrites:
    cdef readonly dict unsent, by_id, creations
    cdef readonly list declined
    cdef readonly Py_ssize_t waiting_count
    cdef public object on_sent, on_won
    cdef object _context, _dispatcher, _lateness, _turn, _cluster, _in_flight, _key_order, _key_events, _local
    cdef Additions _additions
    cdef Minting _minting
    cdef Engine _store
    cdef object _slot_queues
    cdef dict _holds, _proposed, _rules
    cdef list _full

    @cython.locals(creation=Creation, rule=Rule)
    cdef bint take(self, RoutedUpdate update, origin) except -1
    @cython.locals(rule=Rule)
    cdef Rule _rule_of(self, route)
    cdef _absence(self, RoutedUpdate update)
    @cython.locals(add=DirectAdd)
    cdef _begin_add(self, RoutedUpdate update, origin, Rule rule, held)
    @cython.locals(creation=Creation)
    cdef _begin_creation(self, RoutedUpdate update, origin, Rule rule, bint needs_all)
    cdef bint _is_value(self, held) except -1
    @cython.locals(refusal=Refusal)
    cdef _begin_refusal(self, RoutedUpdate update, origin, Rule rule, held)
    @cython.locals(first=RoutedUpdate, earlier=RoutedUpdate)
    cdef bint _join(self, Creation creation, RoutedUpdate update, origin) except -1
    cdef _hold_lane(self, RoutedUpdate update)
    cdef _ask(self, item, Rule rule, timeout_ms, size_bytes)
    cdef send(self)
    @cython.locals(add=DirectAdd, creation=Creation, refusal=Refusal)
    cdef _send(self, inquiry, Rule rule)
    cdef _basis_of(self, DirectAdd add)
    cpdef bint take_usual_reply(self, inquiry, connection, message) except -1
    cdef bint _is_as_sent(self, inquiry) except -1
    @cython.locals(add=DirectAdd)
    cdef bint _win_all(self, inquiry) except -1
    cdef bint _win(self, DirectAdd add, sent_at) except -1
    cdef _answer(self, DirectAdd add)
    cdef _take_answers(self, inquiry, list answers)
    @cython.locals(update=RoutedUpdate)
    cdef _confirm(self, Refusal refusal, bint is_same, Py_ssize_t peer_count)
    cdef _reply_to_add(self, RoutedUpdate update, record, bint is_applied)
    @cython.locals(is_absent=bint)
    cdef _note_absence(self, Creation creation, form, Py_ssize_t peer_count)
    @cython.locals(update=RoutedUpdate)
    cdef _go_on(self, Creation creation, bint is_absent)
    cdef _give_up_reading(self, inquiry, cause)
    @cython.locals(add=DirectAdd, rule=Rule)
    cdef _poll_of(self, inquiry)
    cdef _won_ballot(self, DirectAdd add, sent, answers)
    cpdef promote_direct_add(self, DirectAdd add)
    cdef _propose(self, DirectAdd add, sent)
