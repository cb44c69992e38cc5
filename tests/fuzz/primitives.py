"""Compares the two forms of each byte primitive on random input: `python -m tests.fuzz.primitives SECONDS`.

`just fuzz` runs it under AddressSanitizer.
"""

import struct
import sys
import time
from array import array
from copy import deepcopy
from random import Random

from dynacache.common.versioning.layout import HEADER_BYTES
from dynacache.core.storage.formats import SLOT_BYTES
from tests.builds import compiled, interpreted

IN_C = compiled("dynacache.core.storage.primitives")
(IN_PYTHON,) = interpreted("dynacache.core.storage.primitives")
REFUSED = "refused"


def text(random):
    """With few different bytes, a pattern also occurs across the fields."""
    alphabet = random.choice([b"\0\xff", b"\0\0\0\1", range(256)])
    return bytes(random.choices(alphabet, k=random.randrange(random.choice([24, 100]))))


def number(random, bits):
    return random.choice([0, 2 ** (bits - 1), 2**bits - 1, random.getrandbits(bits), random.getrandbits(bits)])


def fields(random, *widths):
    return [number(random, bits) if random.random() < 0.9 else random.choice([-1, 2**bits]) for bits in widths]


def piece(random, whole, size):
    at = random.randint(0, len(whole))
    return whole[at : at + size].ljust(size, b"\0")


def place(random, data):
    is_near = random.random() < 0.9
    return data, random.randrange(len(data) + 3) if is_near else random.choice([2**31, 2**32, sys.maxsize, -(2**32)])


def sorted_numbers(random):
    return array("Q", sorted(number(random, 64) for _ in range(random.randrange(9))))


def bound(random, data):
    return abs(place(random, data)[1])


def clocks(random, data):
    """Return two records that differ in a few bytes, and a counter near the last difference."""
    held = bytes(random.choice([0, HEADER_BYTES])) + data
    record = held
    for _ in range(random.randint(1, 2)):
        at = random.randint(0, len(held))
        record = record[:at] + random.randbytes(1) + record[at + 1 :]
    return held, record, random.choice([max(0, at - random.randrange(5)), bound(random, held)]), bound(random, held)


ARGUMENTS = {
    "read_bytes": lambda random, data: [data, bound(random, data), bound(random, data)],
    "write_bytes": lambda random, data: [*place(random, bytearray(data)), text(random)[:9]],
    "expired_version": lambda random, data: [text(random)[:2], data, bound(random, data)],
    "advances_counter": clocks,
    "number_at": lambda random, data: place(random, sorted_numbers(random)),
    "set_number": lambda random, data: [*place(random, sorted_numbers(random)), number(random, 64)],
    "key_hash": lambda random, data: [data],
    "digest": lambda random, data: [data, number(random, 32)],
    "pack_header": lambda random, data: fields(random, 8, 16, 16, 32),
    "write_header": lambda random, data: [*place(random, bytearray(data)), *fields(random, 8, 16, 16, 32)],
    "read_header": place,
    "pack_slot": lambda random, data: fields(random, 32, 32, 32),
    "read_place": place,
    "read_head": place,
    "read_expiry": lambda random, data: [data],
    "read_times": lambda random, data: [data],
    "count_below": lambda random, data: [sorted_numbers(random), number(random, 64)],
    "find_slot": lambda random, data: [
        data,
        int.from_bytes(piece(random, data, 4), "little"),
        SLOT_BYTES * random.randrange(3),
    ],
    "with_slot_replaced": lambda random, data: [data, piece(random, data, SLOT_BYTES), text(random)[:SLOT_BYTES]],
    "find_number": lambda random, data: [bytearray(data), int.from_bytes(piece(random, data, 8), sys.byteorder)],
}


def exact(argument):
    """Return a copy of bytes that, unlike them, has no spare byte behind its end."""
    if not isinstance(argument, bytes | bytearray):
        return argument
    copy = array("B", [0]) * len(argument)
    memoryview(copy)[:] = argument
    return copy


def outcome(module, name, arguments):
    """Return a call's result, and its buffers afterwards."""
    try:
        result = getattr(module, name)(*arguments)
    except (struct.error, IndexError):
        return REFUSED
    buffers = [bytes(each) for each in arguments if not isinstance(each, int)]
    return result % 2**64 if name == "digest" else result, buffers


def check(name, random):
    """Compare one call, and return whether it was accepted."""
    arguments = ARGUMENTS[name](random, text(random))
    expected = outcome(IN_PYTHON, name, deepcopy(arguments))
    assert outcome(IN_C, name, list(map(exact, arguments))) == expected, (name, arguments)
    assert outcome(IN_C, name, deepcopy(arguments)) == expected, (name, arguments)
    return expected != REFUSED


def main(seconds):
    random = Random(1)
    accepted = []
    end_s = time.process_time() + seconds
    while time.process_time() < end_s:
        accepted += [check(name, random) for name in ARGUMENTS]
    sys.stdout.write(f"{len(accepted)} calls of primitives, {sum(accepted)} accepted, no failure\n")


if __name__ == "__main__":
    main(float(sys.argv[1]))
