"""MurmurHash3, from the ``mmh3`` package if it can be imported.

An isolated subinterpreter, as in ``InterpreterPoolExecutor``, refuses that extension. A client there computes the same
hashes in Python.
"""

import struct
from collections.abc import Callable
from typing import Final

_U32: Final = 2**32 - 1
_U64: Final = 2**64 - 1
_HALF_BITS: Final = 16
_C1: Final = 0x87C37B91114253D5
_C2: Final = 0x4CF5AD432745937F


def _rotated(number: int, bits: int, mask: int) -> int:
    number &= mask
    return (number << bits | number >> mask.bit_length() - bits) & mask


def python_hash_32(data: bytes, seed: int = 0, /) -> int:
    """Return the x86 32-bit hash."""
    state = seed
    padded = data + bytes(4 - len(data) % 4)
    for index, (word,) in enumerate(struct.iter_unpack("<I", padded)):
        state ^= _rotated(word * 0xCC9E2D51, 15, _U32) * 0x1B873593 & _U32
        if index < len(data) // 4:  # not the tail
            state = _rotated(state, 13, _U32) * 5 + 0xE6546B64 & _U32
    state ^= len(data)
    state = (state ^ state >> _HALF_BITS) * 0x85EBCA6B & _U32
    state = (state ^ state >> 13) * 0xC2B2AE35 & _U32
    return state ^ state >> _HALF_BITS


def python_hash_128(data: bytes, seed: int = 0, /) -> tuple[int, int]:
    """Return the two halves of the x64 128-bit hash."""
    low = high = seed
    padded = data + bytes(16 - len(data) % 16)
    for index, (first, second) in enumerate(struct.iter_unpack("<QQ", padded)):
        is_tail = index == len(data) // 16
        low ^= _rotated(first * _C1, 31, _U64) * _C2 & _U64
        if not is_tail:
            low = (_rotated(low, 27, _U64) + high) * 5 + 0x52DCE729 & _U64
        high ^= _rotated(second * _C2, 33, _U64) * _C1 & _U64
        if not is_tail:
            high = (_rotated(high, 31, _U64) + low) * 5 + 0x38495AB5 & _U64
    low, high = _crossed(low ^ len(data), high ^ len(data))
    return _crossed(_mixed(low), _mixed(high))


def _crossed(low: int, high: int) -> tuple[int, int]:
    return low + high & _U64, low + 2 * high & _U64


def _mixed(number: int) -> int:
    number = (number ^ number >> 33) * 0xFF51AFD7ED558CCD & _U64
    number = (number ^ number >> 33) * 0xC4CEB9FE1A85EC53 & _U64
    return number ^ number >> 33


hash_32: Callable[..., int]
hash_128: Callable[[bytes, int], tuple[int, int]]
try:
    import mmh3
except ImportError:
    hash_32, hash_128 = python_hash_32, python_hash_128
else:
    hash_32, hash_128 = mmh3.mmh3_32_uintdigest, mmh3.mmh3_x64_128_utupledigest
