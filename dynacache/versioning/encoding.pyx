# cython: binding=False
"""The C form of ``encoding.py``, which documents each function. Every access is checked against its bytes.

It knows only the MessagePack of small records: unsigned integers, bytes, lists and maps. It leaves any other value,
and every error, to the library.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.list cimport PyList_New, PyList_SET_ITEM
from cpython.long cimport PyLong_AsLongLongAndOverflow
from cpython.ref cimport Py_INCREF
from libc.string cimport memcpy

from struct import error as StructError

import msgpack

cdef enum:
    HEADER_BYTES = 29
    DOT_BYTES = 16
    COUNTS_BYTES = 12
    STAMP_BYTES = 24
    OUTPUT_BYTES = 20_000  # more than a page, and less than 64 KiB
    PREFIX_BYTES = 9  # the longest type code with its number
    DEPTH_LIMIT = 4

cdef enum:  # MessagePack's type codes
    FIXMAP = 0x80
    FIXARRAY = 0x90
    FIXSTR = 0xA0
    NIL = 0xC0
    BIN_8 = 0xC4
    BIN_16 = 0xC5
    UINT_8 = 0xCC
    UINT_64 = 0xCF
    STR_16 = 0xDA
    ARRAY_16 = 0xDC
    MAP_16 = 0xDE

cdef struct Cursor:
    uint8_t* at
    size_t left


# Slices and fields.

cdef inline Cursor _whole(data) except *:
    if not isinstance(data, bytes):
        raise TypeError("expected bytes")
    return Cursor(<uint8_t*> PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))


cdef inline Cursor _slice(Cursor whole, size_t start, size_t end) noexcept:
    end = min(end, whole.left)
    start = min(start, end)
    return Cursor(whole.at + start, end - start)


cdef Cursor _field(data, size_t start, size_t size) except *:
    cdef Cursor field = _slice(_whole(data), start, start + size)
    if field.left != size:
        raise StructError(f"{size} bytes at offset {start} are outside their buffer")
    return field


cdef inline uint8_t* _advance(Cursor* cursor, size_t size) noexcept:
    """Pass over bytes that the caller knows to be left, and return where they begin."""
    cursor.at += size
    cursor.left -= size
    return cursor.at - size


cdef inline uint64_t _read(const uint8_t* data, int size) noexcept:
    cdef uint64_t number = 0
    cdef int at
    for at in range(size):
        number = number << 8 | data[at]
    return number


cdef inline int _write(uint8_t* data, uint64_t number, int size) except -1:
    cdef int at
    for at in reversed(range(size)):
        data[at] = number & 0xFF
        number >>= 8
    if number:
        raise OverflowError
    return 0


cpdef bytes part(data, Py_ssize_t start, Py_ssize_t end):
    cdef Cursor found = _slice(_whole(data), start, end)
    return PyBytes_FromStringAndSize(<char*> found.at, found.left)


cpdef bytes with_part(data, Py_ssize_t start, Py_ssize_t end, new):
    cdef Cursor whole = _whole(data)
    cdef Cursor before = _slice(whole, 0, start)
    cdef Cursor middle = _whole(new)
    cdef Cursor after = _slice(whole, end, whole.left)
    cdef bytes result = PyBytes_FromStringAndSize(NULL, before.left + middle.left + after.left)
    cdef char* output = PyBytes_AS_STRING(result)
    memcpy(output, before.at, before.left)
    memcpy(output + before.left, middle.at, middle.left)
    memcpy(output + before.left + middle.left, after.at, after.left)
    return result


cpdef bytes picked(row, offsets):
    cdef Cursor source = _whole(row)
    cdef Cursor places = _whole(offsets)
    cdef bytes result = PyBytes_FromStringAndSize(NULL, places.left)
    cdef size_t at
    for at in range(places.left):
        if places.at[at] >= source.left:
            raise IndexError("an offset is outside its row")
        PyBytes_AS_STRING(result)[at] = source.at[places.at[at]]
    return result


cpdef bytes filled(template, offsets, data, Py_ssize_t start):
    cdef Cursor row = _whole(template)
    cdef Cursor places = _whole(offsets)
    cdef Cursor source = _slice(_whole(data), start, <size_t> start + places.left)
    cdef bytes result = PyBytes_FromStringAndSize(NULL, row.left)
    cdef size_t at
    memcpy(PyBytes_AS_STRING(result), row.at, row.left)
    for at in range(places.left):
        if places.at[at] >= row.left or at >= source.left:
            raise IndexError("an offset is outside its row")
        PyBytes_AS_STRING(result)[places.at[at]] = source.at[at]
    return result


cpdef bytes pack_header(
    int64_t local, int64_t kind, int64_t flags, int64_t count, int64_t index,
    uint64_t time, uint64_t expire_ms, uint64_t created_ms,
):
    cdef uint8_t[HEADER_BYTES] header
    _write(&header[0], local, 1)
    _write(&header[1], kind, 1)
    _write(&header[2], flags, 1)
    _write(&header[3], count, 1)
    _write(&header[4], index, 1)
    _write(&header[5], time, 8)
    _write(&header[13], expire_ms, 8)
    _write(&header[21], created_ms, 8)
    return PyBytes_FromStringAndSize(<char*> header, HEADER_BYTES)


cpdef (int64_t, int64_t, int64_t, int64_t, int64_t, uint64_t, uint64_t, uint64_t) read_header(record):
    cdef const uint8_t* head = _field(record, 0, HEADER_BYTES).at
    return head[0], head[1], head[2], head[3], head[4], _read(head + 5, 8), _read(head + 13, 8), _read(head + 21, 8)


cdef int _write_dot(uint8_t* dot, uint64_t birth, int64_t writer, int64_t n) except -1:
    _write(dot, birth, 8)
    _write(dot + 8, writer, 4)
    return _write(dot + 12, n, 4)


cpdef bytes pack_dot(uint64_t birth, int64_t writer, int64_t n):
    cdef uint8_t[DOT_BYTES] dot
    _write_dot(dot, birth, writer, n)
    return PyBytes_FromStringAndSize(<char*> dot, DOT_BYTES)


cpdef (uint64_t, int64_t, int64_t) read_dot(data, Py_ssize_t at):
    cdef const uint8_t* dot = _field(data, at, DOT_BYTES).at
    return _read(dot, 8), _read(dot + 8, 4), _read(dot + 12, 4)


cpdef bytes pack_counts(int64_t own_members, int64_t count, int64_t length):
    cdef uint8_t[COUNTS_BYTES] counts
    _write(&counts[0], own_members, 4)
    _write(&counts[4], count, 4)
    _write(&counts[8], length, 4)
    return PyBytes_FromStringAndSize(<char*> counts, COUNTS_BYTES)


cpdef (int64_t, int64_t, int64_t) read_counts(data, Py_ssize_t at):
    cdef const uint8_t* counts = _field(data, at, COUNTS_BYTES).at
    return _read(counts, 4), _read(counts + 4, 4), _read(counts + 8, 4)


cpdef bytes pack_stamp(uint64_t birth, int64_t writer, int64_t n, uint64_t time):
    cdef uint8_t[STAMP_BYTES] stamp
    _write_dot(stamp, birth, writer, n)
    _write(&stamp[DOT_BYTES], time, 8)
    return PyBytes_FromStringAndSize(<char*> stamp, STAMP_BYTES)


cpdef (uint64_t,) read_stamp_time(cell):
    return (_read(_field(cell, DOT_BYTES, 8).at, 8),)


# Encoding.

cpdef bytes pack(value):
    return _packed(value, False)


cpdef bytes pack_raw(value):
    return _packed(value, True)


cdef bytes _packed(value, bint is_raw):
    cdef uint8_t[OUTPUT_BYTES] buffer
    cdef Cursor output = Cursor(&buffer[0], OUTPUT_BYTES)  # Given the array, Cython would copy it.
    if _put(&output, value, is_raw, DEPTH_LIMIT):
        return PyBytes_FromStringAndSize(<char*> buffer, OUTPUT_BYTES - output.left)
    return msgpack.Packer(buf_size=256, use_bin_type=not is_raw).pack(value)


cdef bint _put(Cursor* output, value, bint is_raw, int depth) except -1:
    """Encode a value, or return False to leave it to the library."""
    if output.left < PREFIX_BYTES or not depth:
        return False
    if type(value) is int:
        return _put_number(output, value)
    if type(value) is bytes:
        return _put_bytes(output, _whole(value), is_raw)
    if type(value) is list and _put_length(output, len(<list> value), FIXARRAY, 16, ARRAY_16):
        for item in <list> value:
            if not _put(output, item, is_raw, depth - 1):
                return False
        return True
    if type(value) is dict and _put_length(output, len(<dict> value), FIXMAP, 16, MAP_16):
        for key, item in (<dict> value).items():
            if not (_put(output, key, is_raw, depth - 1) and _put(output, item, is_raw, depth - 1)):
                return False
        return True
    return False


cdef inline bint _put_prefix(Cursor* output, uint8_t code, uint64_t number, int size) except -1:
    """``_put`` has checked that there is room for one prefix."""
    _advance(output, 1)[0] = code
    _write(_advance(output, size), number, size)
    return True


cdef bint _put_number(Cursor* output, value) except -1:
    cdef int overflow
    cdef int64_t number = PyLong_AsLongLongAndOverflow(value, &overflow)
    if overflow or number < 0:
        return False
    if number < FIXMAP:
        return _put_prefix(output, number, 0, 0)
    cdef int power = (number >> 8 != 0) + (number >> 16 != 0) + (number >> 32 != 0)
    return _put_prefix(output, UINT_8 + power, number, 1 << power)


cdef bint _put_length(Cursor* output, size_t length, uint8_t short_code, size_t short_limit, uint8_t code) except -1:
    if length < short_limit:
        return _put_prefix(output, short_code + length, 0, 0)
    return length < OUTPUT_BYTES and _put_prefix(output, code, length, 2)


cdef bint _put_bytes(Cursor* output, Cursor content, bint is_raw) except -1:
    if output.left < PREFIX_BYTES + content.left:
        return False
    if is_raw:
        _put_length(output, content.left, FIXSTR, 32, STR_16)
    elif content.left < 256:
        _put_prefix(output, BIN_8, content.left, 1)
    else:
        _put_prefix(output, BIN_16, content.left, 2)
    memcpy(_advance(output, content.left), content.at, content.left)
    return True


# Decoding.

cpdef unpack(data, Py_ssize_t start, Py_ssize_t end):
    return _unpacked(data, start, end, False)


cpdef unpack_raw(data, Py_ssize_t start, Py_ssize_t end):
    return _unpacked(data, start, end, True)


cdef _unpacked(data, Py_ssize_t start, Py_ssize_t end, bint is_raw):
    cdef Cursor source = _slice(_whole(data), start, end)
    value = _take(&source, is_raw, DEPTH_LIMIT)
    return msgpack.unpackb(part(data, start, end), raw=is_raw) if value is None or source.left else value


cdef _take(Cursor* source, bint is_raw, int depth):
    """Decode a value, or return None to leave it to the library."""
    if not source.left or not depth:
        return None
    cdef uint8_t code = _advance(source, 1)[0]
    if code < FIXMAP:
        return code
    if code < FIXARRAY:
        return _take_map(source, code - FIXMAP, is_raw, depth)
    if code < FIXSTR:
        return _take_list(source, code - FIXARRAY, is_raw, depth)
    if code < NIL:
        return _take_bytes(source, code - FIXSTR) if is_raw else None
    cdef bint is_number = UINT_8 <= code <= UINT_64
    cdef size_t size  # of the number or the length that follows the code
    if is_number:
        size = 1 << (code - UINT_8)
    elif code == BIN_8:
        size = 1
    else:
        size = 2
    if source.left < size:
        return None
    cdef uint64_t number = _read(_advance(source, size), size)
    if is_number:
        return number
    if code == BIN_8 or code == BIN_16 or (code == STR_16 and is_raw):
        return _take_bytes(source, number)
    if code == ARRAY_16:
        return _take_list(source, number, is_raw, depth)
    return _take_map(source, number, is_raw, depth) if code == MAP_16 else None


cdef _take_bytes(Cursor* source, size_t size):
    return None if source.left < size else PyBytes_FromStringAndSize(<char*> _advance(source, size), size)


cdef _take_list(Cursor* source, size_t count, bint is_raw, int depth):
    if source.left < count:
        return None
    items = PyList_New(count)
    cdef size_t index
    for index in range(count):
        item = _take(source, is_raw, depth - 1)
        if item is None:
            return None
        Py_INCREF(item)
        PyList_SET_ITEM(items, index, item)
    return items


cdef _take_map(Cursor* source, size_t count, bint is_raw, int depth):
    items = {}
    for _ in range(count):
        key = _take(source, is_raw, depth - 1)
        item = _take(source, is_raw, depth - 1) if type(key) is bytes else None
        if item is None:
            return None
        items[key] = item
    return items
