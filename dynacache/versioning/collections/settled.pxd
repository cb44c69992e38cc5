# C types for settled.py. There are no pointers, so every access is checked as in Python.
cimport cython

cdef Py_ssize_t _KIND, _FLAGS, _TIME, _EXPIRE_MS, _CREATED_MS, _PAYLOAD, _TTL_TIME, _ACTOR_BYTES
cdef object _unpack, _pack_dot, _pack_stamp, _from_bytes

@cython.final
cdef class Settled:
    cdef readonly object flags, expire_ms, created_ms, type_code
    cdef object _record, _own_members, _pages
    cdef bytes _clock
    cdef list _live, _tombstones

    cdef _keeps_tombstones(self, time, now_ms)
    cdef list _next_version(self, actor, n, time, now_ms, expire_ms)
    cdef _is_later_version(self, version)
    cdef set _version_dots(self)
    cdef _encode(self, local, dict latest, list live, list versions, pages)

@cython.locals(at=Py_ssize_t)
cdef dict _by_actor(bytes clock)
@cython.locals(at=Py_ssize_t, dot=bytes, last=bytes, previous=bytes)
cdef dict _advance(dict latest, bytes cloud)
