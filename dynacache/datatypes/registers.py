"""Registers of a HyperLogLog: blocks of them, their union, and how many distinct items they stand for.

What: an item's hash chooses one of 16,384 registers and gives it a rank, the place of its first one bit; a register
keeps the highest. 256 registers are a block. A *block list* is ``[number, payload, ...]``, ascending, without blocks
that are all zero; it is what nodes return and take, and clients merge the lists of several keys here. A payload has
192 bytes, 6 bits a register, or, where fewer than 96 registers are above zero, their places and then their values, one
byte each.

Invariant: equal registers have equal payloads, and taking maxima forgets nothing, in whatever order and however often.

The estimate is Ertl's improved raw estimator, "New cardinality estimation algorithms for HyperLogLog sketches" (arXiv
1702.01284), algorithm 6: it needs no table of biases and no thresholds. Its standard error is 0.81 % here. Six bits
are what a character of base64 holds, so packing is left to ``binascii``.
"""

import math
from binascii import a2b_base64, b2a_base64
from collections.abc import Iterable, Sequence
from itertools import compress
from typing import Any, Final

import mmh3

from dynacache.errors import InvalidRequest

__all__ = [
    "BLOCK_REGISTERS",
    "ESTIMATE_LIMIT",
    "REGISTERS",
    "check_block",
    "estimate",
    "merged",
    "pack_registers",
    "register_of",
    "union",
    "unpack_registers",
]

REGISTERS: Final = 1 << 14
"""Registers of a HyperLogLog."""

BLOCK_REGISTERS: Final = 256
"""Registers in a block."""

ESTIMATE_LIMIT: Final = 2**63 - 1
"""The highest estimate, for registers that are nearly all at their limit; no items of this world bring them there."""

_RANK_BITS = 50
"""Bits of a hash that do not choose the register."""
_RANK_LIMIT = _RANK_BITS + 1
_DENSE_BYTES = BLOCK_REGISTERS * 6 // 8
_SPARSE_LIMIT = _DENSE_BYTES // 2 - 1
_LETTERS = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
_TO_LETTERS = _LETTERS + bytes(192)
_TO_VALUES = bytes(_LETTERS.find(byte) & 63 for byte in range(256))
_ALPHA = 0.5 / math.log(2)

_SEED = 1
"""With 0 the hash of an empty item would be 0, which is the highest rank."""
_hash = mmh3.mmh3_x64_128_utupledigest


def register_of(item: bytes) -> tuple[int, int, int]:
    """Return (block, place in it, rank) of an item."""
    digest = _hash(item, _SEED)[0]
    rest = digest >> 14
    return digest >> 8 & 63, digest & 255, _RANK_LIMIT - rest.bit_length()


def pack_registers(registers: bytes | bytearray) -> bytes:
    """Return the payload of a block."""
    above_zero = BLOCK_REGISTERS - registers.count(0)
    if above_zero <= _SPARSE_LIMIT:
        return bytes(compress(range(BLOCK_REGISTERS), registers)) + registers.translate(None, b"\0")
    return a2b_base64(registers.translate(_TO_LETTERS))


def unpack_registers(payload: bytes) -> bytearray:
    """Return the registers of a block, all zero for an empty payload."""
    if len(payload) == _DENSE_BYTES:
        return bytearray(b2a_base64(payload, newline=False).translate(_TO_VALUES))
    registers = bytearray(BLOCK_REGISTERS)
    half = len(payload) // 2
    for place, value in zip(payload[:half], payload[half:], strict=True):
        registers[place] = value
    return registers


def check_block(name: str, payload: Any) -> bytes:
    """Return a payload that came from elsewhere; raise InvalidRequest unless it is a block in its only form."""
    if type(payload) is bytes and 0 < len(payload) <= _DENSE_BYTES and len(payload) % 2 == 0:
        registers = unpack_registers(payload)
        if max(registers) <= _RANK_LIMIT and pack_registers(registers) == payload:
            return payload
    raise InvalidRequest(f"{name} is not a valid HyperLogLog block")


def union(payloads: Sequence[bytes]) -> bytes:
    """Return the payload whose registers are the highest of one or more others."""
    if len(payloads) == 1:
        return payloads[0]
    return pack_registers(bytes(map(max, *map(unpack_registers, payloads))))


def merged(block_lists: Iterable[Sequence[Any]]) -> list[Any]:
    """Return the block list that stands for the items of all the others."""
    blocks: dict[int, list[bytes]] = {}
    for block_list in block_lists:
        for number, payload in zip(block_list[::2], block_list[1::2], strict=True):
            blocks.setdefault(number, []).append(payload)
    return [part for number in sorted(blocks) for part in (number, union(blocks[number]))]


def estimate(payloads: Iterable[bytes]) -> int:
    """Return how many distinct items the blocks stand for, about."""
    registers = b"".join(map(unpack_registers, payloads))
    counts = [registers.count(value) for value in range(_RANK_LIMIT + 1)]
    counts[0] += REGISTERS - len(registers)
    if counts[0] == REGISTERS:
        return 0
    denominator = REGISTERS * _tau(1 - counts[_RANK_LIMIT] / REGISTERS)
    for count in counts[_RANK_BITS:0:-1]:
        denominator = (denominator + count) / 2
    denominator += REGISTERS * _sigma(counts[0] / REGISTERS)
    if denominator * ESTIMATE_LIMIT <= _ALPHA * REGISTERS * REGISTERS:
        return ESTIMATE_LIMIT
    return round(_ALPHA * REGISTERS * REGISTERS / denominator)


def _sigma(share: float) -> float:
    """Ertl's sigma: what registers at zero add, for a share below 1."""
    weight, result, before = 1.0, share, -1.0
    while result != before:
        share *= share
        before = result
        result += share * weight
        weight += weight
    return result


def _tau(share: float) -> float:
    """Ertl's tau: what registers at their limit add."""
    if share in (0.0, 1.0):
        return 0.0
    weight, result, before = 1.0, 1 - share, -1.0
    while result != before:
        share = math.sqrt(share)
        before = result
        weight /= 2
        result -= (1 - share) ** 2 * weight
    return result / 3
