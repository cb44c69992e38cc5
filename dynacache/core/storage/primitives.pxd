from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

# The two hashes, for the compiled read, whose keys are not objects.
cdef uint32_t hash_bytes(const uint8_t* data, Py_ssize_t size) noexcept
cdef uint64_t digest_bytes(const uint8_t* data, Py_ssize_t size, uint32_t seed) noexcept

cpdef int64_t key_hash(key) except -1
cpdef uint64_t digest(text, uint32_t seed) except? 0
cpdef bytes pack_header(int64_t is_live, int64_t shard, int64_t key_size, int64_t size)
cpdef write_header(memory, Py_ssize_t offset, int64_t is_live, int64_t shard, int64_t key_size, int64_t size)
cpdef (int64_t, int64_t, int64_t, int64_t) read_header(memory, Py_ssize_t offset)
cpdef bytes pack_slot(int64_t hashed, int64_t number, int64_t offset)
cpdef (int64_t, int64_t) read_place(bucket, Py_ssize_t at)
cpdef (int64_t, int64_t, int64_t, int64_t, int64_t, uint64_t) read_head(memory, Py_ssize_t offset)
cpdef (uint64_t,) read_expiry(record)
cpdef (uint64_t, uint64_t) read_times(record)
cpdef Py_ssize_t count_below(numbers, uint64_t number) except -1
cpdef Py_ssize_t find_slot(bucket, int64_t hashed, Py_ssize_t start) except -2
cpdef bytes with_slot_replaced(bucket, old, new)
cpdef Py_ssize_t find_number(numbers, uint64_t number) except -2
cpdef uint64_t number_at(numbers, Py_ssize_t index) except? 0
cpdef set_number(numbers, Py_ssize_t index, uint64_t number)
cpdef bytes read_bytes(memory, Py_ssize_t start, Py_ssize_t end)
cpdef write_bytes(memory, Py_ssize_t start, content)
cpdef bytes expired_version(head, record, Py_ssize_t clock_end)
cpdef bint advances_counter(held, record, Py_ssize_t counter_at, Py_ssize_t clock_end) except -1
