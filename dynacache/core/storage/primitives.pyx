# cython: binding=False, cdivision=True
"""The C form of ``primitives.py``, which documents each function. Every access is checked against its buffer."""

from cpython.buffer cimport PyBUF_SIMPLE, PyBUF_WRITABLE, PyBuffer_Release, PyObject_GetBuffer
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.string cimport memcmp, memcpy, memmove, memset

from struct import error as StructError

cdef enum:
    HEADER_BYTES = 9  # these two are from ``formats``
    SLOT_BYTES = 12
    ENTRY_COUNT_AT = 3  # these five are from ``versioning.layout``
    TIME_AT = 5
    EXPIRY_AT = 13
    EXPIRY_END = 21
    CLOCK_AT = 29
    COUNTER_BYTES = 4
    HASH_BYTES = 4
    NUMBER_BYTES = 8

cdef struct Memory:
    uint8_t* data
    Py_ssize_t size


# Buffers and fields.

cdef inline Memory _memory_of(owner, int access) except *:
    """Return an object's bytes, which are valid only until Python code next runs."""
    cdef Py_buffer view
    if access == PyBUF_SIMPLE and type(owner) is bytes:
        return Memory(<uint8_t*> PyBytes_AS_STRING(owner), PyBytes_GET_SIZE(owner))
    PyObject_GetBuffer(owner, &view, access)
    cdef Memory memory = Memory(<uint8_t*> view.buf, view.len)
    PyBuffer_Release(&view)
    return memory


cdef uint8_t* _field_at(owner, Py_ssize_t offset, Py_ssize_t size, int access) except NULL:
    cdef Memory memory = _memory_of(owner, access)
    if not 0 <= offset <= memory.size - size:
        raise StructError(f"{size} bytes at offset {offset} are outside a buffer of {memory.size} bytes")
    return memory.data + offset


cdef inline Memory _slice(Memory memory, size_t start, size_t end) noexcept:
    """Return as much of a range as lies inside a buffer."""
    end = min(end, <size_t> memory.size)
    start = min(start, end)
    return Memory(memory.data + start, end - start)


cdef int _compare(Memory first, Memory second, size_t start, size_t end) noexcept:
    """Order the same slice of two buffers, with a result like that of ``memcmp``."""
    first = _slice(first, start, end)
    second = _slice(second, start, end)
    cdef int order = memcmp(first.data, second.data, min(first.size, second.size))
    return order if order else (first.size > second.size) - (first.size < second.size)


cpdef bytes read_bytes(memory, Py_ssize_t start, Py_ssize_t end):
    cdef Memory part = _slice(_memory_of(memory, PyBUF_SIMPLE), start, end)
    return PyBytes_FromStringAndSize(<char*> part.data, part.size)


cpdef write_bytes(memory, Py_ssize_t start, content):
    cdef Memory part = _memory_of(content, PyBUF_SIMPLE)
    memmove(_field_at(memory, start, part.size, PyBUF_WRITABLE), part.data, part.size)


cdef int _check_fits(int64_t number, int size) except -1:
    if <uint64_t> number >> 8 * size:
        raise StructError(f"{number} does not fit in {size} bytes")
    return 0


cdef inline uint32_t _big_endian_32(const uint8_t* data) noexcept:
    return <uint32_t> data[0] << 24 | data[1] << 16 | data[2] << 8 | data[3]


cdef inline uint64_t _big_endian_64(const uint8_t* data) noexcept:
    return <uint64_t> _big_endian_32(data) << 32 | _big_endian_32(data + 4)


cdef inline uint32_t _little_endian_32(const uint8_t* data) noexcept:
    return data[0] | data[1] << 8 | data[2] << 16 | <uint32_t> data[3] << 24


cdef inline uint64_t _number_at(Memory numbers, Py_ssize_t index) noexcept:
    cdef uint64_t number
    memcpy(&number, numbers.data + index * NUMBER_BYTES, NUMBER_BYTES)
    return number


cdef inline int _put_big_endian(uint8_t* data, int64_t number, int size) except -1:
    cdef int at
    _check_fits(number, size)
    for at in range(size):
        data[size - 1 - at] = number >> 8 * at & 0xFF
    return 0


cdef inline int _put_little_endian(uint8_t* data, int64_t number, int size) except -1:
    cdef int at
    _check_fits(number, size)
    for at in range(size):
        data[at] = number >> 8 * at & 0xFF
    return 0


# MurmurHash3.

cdef uint64_t _WIDE_FACTOR_1 = 0x87C37B91114253D5ULL
cdef uint64_t _WIDE_FACTOR_2 = 0x4CF5AD432745937FULL


cdef inline uint64_t _block(const uint8_t* data, Py_ssize_t start, Py_ssize_t end) noexcept:
    """Return a little-endian integer of eight bytes, or of as many as are left."""
    if start + 8 <= end:
        return _little_endian_32(data + start) | <uint64_t> _little_endian_32(data + start + 4) << 32
    cdef uint64_t block = 0
    while end > start:
        end -= 1
        block = block << 8 | data[end]
    return block


cdef inline uint32_t _rotated(uint32_t number, int bits) noexcept:
    return number << bits | number >> 32 - bits


cdef inline uint32_t _scrambled(uint32_t block) noexcept:
    return _rotated(block * 0xCC9E2D51U, 15) * 0x1B873593U


cdef uint32_t hash_bytes(const uint8_t* data, Py_ssize_t size) noexcept:
    cdef uint32_t hashed = 0
    cdef Py_ssize_t at = 0
    while at + 4 <= size:
        hashed = _rotated(hashed ^ _scrambled(_little_endian_32(data + at)), 13) * 5 + 0xE6546B64U
        at += 4
    hashed ^= _scrambled(_block(data, at, size)) ^ size
    hashed = (hashed ^ hashed >> 16) * 0x85EBCA6BU
    hashed = (hashed ^ hashed >> 13) * 0xC2B2AE35U
    return hashed ^ hashed >> 16


cdef inline uint64_t _wide_rotated(uint64_t number, int bits) noexcept:
    return number << bits | number >> 64 - bits


cdef inline uint64_t _wide_mixed(uint64_t number) noexcept:
    number = (number ^ number >> 33) * 0xFF51AFD7ED558CCDULL
    number = (number ^ number >> 33) * 0xC4CEB9FE1A85EC53ULL
    return number ^ number >> 33


cdef uint64_t digest_bytes(const uint8_t* data, Py_ssize_t size, uint32_t seed) noexcept:
    cdef uint64_t first = seed
    cdef uint64_t second = seed
    cdef Py_ssize_t at = 0
    cdef bint is_whole
    while at < size:
        is_whole = at + 16 <= size
        first ^= _wide_rotated(_block(data, at, size) * _WIDE_FACTOR_1, 31) * _WIDE_FACTOR_2
        if is_whole:
            first = (_wide_rotated(first, 27) + second) * 5 + 0x52DCE729
        second ^= _wide_rotated(_block(data, at + 8, size) * _WIDE_FACTOR_2, 33) * _WIDE_FACTOR_1
        if is_whole:
            second = (_wide_rotated(second, 31) + first) * 5 + 0x38495AB5
        at += 16
    second ^= size
    first = (first ^ size) + second
    return _wide_mixed(first) + _wide_mixed(second + first)


cpdef int64_t key_hash(key) except -1:
    cdef Memory memory = _memory_of(key, PyBUF_SIMPLE)
    return hash_bytes(memory.data, memory.size)


cpdef uint64_t digest(text, uint32_t seed) except? 0:
    cdef Memory memory = _memory_of(text, PyBUF_SIMPLE)
    return digest_bytes(memory.data, memory.size, seed)


# Entries and records.

cdef int _put_header(uint8_t* header, int64_t is_live, int64_t shard, int64_t key_size, int64_t size) except -1:
    _put_big_endian(header, is_live, 1)
    _put_big_endian(header + 1, shard, 2)
    _put_big_endian(header + 3, key_size, 2)
    _put_big_endian(header + 5, size, 4)
    return 0


cpdef bytes pack_header(int64_t is_live, int64_t shard, int64_t key_size, int64_t size):
    cdef uint8_t[HEADER_BYTES] header
    _put_header(header, is_live, shard, key_size, size)
    return PyBytes_FromStringAndSize(<char*> header, HEADER_BYTES)


cpdef write_header(memory, Py_ssize_t offset, int64_t is_live, int64_t shard, int64_t key_size, int64_t size):
    _put_header(_field_at(memory, offset, HEADER_BYTES, PyBUF_WRITABLE), is_live, shard, key_size, size)


cpdef (int64_t, int64_t, int64_t, int64_t) read_header(memory, Py_ssize_t offset):
    cdef const uint8_t* header = _field_at(memory, offset, HEADER_BYTES, PyBUF_SIMPLE)
    return header[0], header[1] << 8 | header[2], header[3] << 8 | header[4], _big_endian_32(header + 5)


cpdef (int64_t, int64_t, int64_t, int64_t, int64_t, uint64_t) read_head(memory, Py_ssize_t offset):
    cdef const uint8_t* head = _field_at(memory, offset, EXPIRY_END, PyBUF_SIMPLE)
    return head[0], head[1], head[2], head[3], head[4], _big_endian_64(head + EXPIRY_AT)


cpdef (uint64_t,) read_expiry(record):
    return (_big_endian_64(_field_at(record, EXPIRY_AT, NUMBER_BYTES, PyBUF_SIMPLE)),)


cpdef (uint64_t, uint64_t) read_times(record):
    cdef const uint8_t* head = _field_at(record, 0, EXPIRY_END, PyBUF_SIMPLE)
    return _big_endian_64(head + TIME_AT), _big_endian_64(head + EXPIRY_AT)


cpdef bytes expired_version(head, record, Py_ssize_t clock_end):
    cdef Memory first = _memory_of(head, PyBUF_SIMPLE)
    cdef Memory clock = _slice(_memory_of(record, PyBUF_SIMPLE), CLOCK_AT, clock_end)
    cdef const uint8_t* held = _field_at(record, 0, EXPIRY_END, PyBUF_SIMPLE)
    cdef uint8_t[CLOCK_AT] header
    memcpy(header, held, EXPIRY_AT)
    memset(&header[EXPIRY_AT], 0, NUMBER_BYTES)
    memcpy(&header[EXPIRY_END], held + EXPIRY_AT, NUMBER_BYTES)
    return _joined(first, Memory(&header[ENTRY_COUNT_AT], CLOCK_AT - ENTRY_COUNT_AT), clock)


cpdef bint advances_counter(held, record, Py_ssize_t counter_at, Py_ssize_t clock_end) except -1:
    cdef Memory old = _memory_of(held, PyBUF_SIMPLE)
    cdef Memory new = _memory_of(record, PyBUF_SIMPLE)
    cdef size_t counter_end = <size_t> counter_at + COUNTER_BYTES
    return (
        _compare(old, new, CLOCK_AT, counter_at) == 0
        and _compare(old, new, counter_at, counter_end) < 0
        and _compare(old, new, counter_end, clock_end) == 0
    )


# Buckets.

cpdef bytes pack_slot(int64_t hashed, int64_t number, int64_t offset):
    cdef uint8_t[SLOT_BYTES] slot
    _put_little_endian(slot, hashed, HASH_BYTES)
    _put_little_endian(slot + 4, number, 4)
    _put_little_endian(slot + 8, offset, 4)
    return PyBytes_FromStringAndSize(<char*> slot, SLOT_BYTES)


cpdef (int64_t, int64_t) read_place(bucket, Py_ssize_t at):
    cdef const uint8_t* slot = _field_at(bucket, at, SLOT_BYTES, PyBUF_SIMPLE)
    return _little_endian_32(slot + 4), _little_endian_32(slot + 8)


cpdef Py_ssize_t find_slot(bucket, int64_t hashed, Py_ssize_t start) except -2:
    _check_fits(hashed, HASH_BYTES)
    if start < 0:
        raise StructError(f"offset {start} is outside its buffer")
    cdef Memory slots = _memory_of(bucket, PyBUF_SIMPLE)
    cdef Py_ssize_t at = start
    while at <= slots.size - HASH_BYTES:
        if _little_endian_32(slots.data + at) == hashed:
            return at
        at += SLOT_BYTES
    return -1


cpdef bytes with_slot_replaced(bucket, old, new):
    cdef Memory slots = _memory_of(bucket, PyBUF_SIMPLE)
    cdef const uint8_t* wanted = _field_at(old, 0, SLOT_BYTES, PyBUF_SIMPLE)
    cdef Py_ssize_t at = 0
    while at <= slots.size - SLOT_BYTES:
        if not memcmp(slots.data + at, wanted, SLOT_BYTES):
            rest = _slice(slots, at + SLOT_BYTES, slots.size)
            return _joined(_slice(slots, 0, at), _memory_of(new, PyBUF_SIMPLE), rest)
        at += SLOT_BYTES
    return None


cdef bytes _joined(Memory first, Memory second, Memory third):
    cdef bytes result = PyBytes_FromStringAndSize(NULL, first.size + second.size + third.size)
    cdef char* data = PyBytes_AS_STRING(result)
    memcpy(data, first.data, first.size)
    memcpy(data + first.size, second.data, second.size)
    memcpy(data + first.size + second.size, third.data, third.size)
    return result


# Arrays of numbers.

cpdef Py_ssize_t count_below(numbers, uint64_t number) except -1:
    cdef Memory memory = _memory_of(numbers, PyBUF_SIMPLE)
    cdef Py_ssize_t low = 0
    cdef Py_ssize_t high = memory.size // NUMBER_BYTES
    cdef Py_ssize_t middle
    while low < high:
        middle = (low + high) // 2
        if _number_at(memory, middle) < number:
            low = middle + 1
        else:
            high = middle
    return low


cpdef Py_ssize_t find_number(numbers, uint64_t number) except -2:
    cdef Memory memory = _memory_of(numbers, PyBUF_SIMPLE)
    cdef Py_ssize_t index
    for index in range(memory.size // NUMBER_BYTES):
        if _number_at(memory, index) == number:
            return index
    return -1


cdef uint8_t* _item_at(numbers, Py_ssize_t index, int access) except NULL:
    cdef Memory memory = _memory_of(numbers, access)
    if not 0 <= index < memory.size // NUMBER_BYTES:
        raise IndexError("array index out of range")
    return memory.data + index * NUMBER_BYTES


cpdef uint64_t number_at(numbers, Py_ssize_t index) except? 0:
    cdef uint64_t number
    memcpy(&number, _item_at(numbers, index, PyBUF_SIMPLE), NUMBER_BYTES)
    return number


cpdef set_number(numbers, Py_ssize_t index, uint64_t number):
    memcpy(_item_at(numbers, index, PyBUF_WRITABLE), &number, NUMBER_BYTES)
