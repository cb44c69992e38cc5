"""HyperLogLog registers: their encoding, union and estimate.

An item's hash selects one of 16,384 registers, which keeps the highest rank (position of the first one bit) seen. Nodes
accept and return a block list, ``[number, payload, ...]``, ascending and without empty blocks. Clients merge such
lists.

A block has 256 registers. Its canonical payload is 192 bytes, at 6 bits per register, packed as base64 digits are. With
fewer than 96 nonzero registers, it is their indexes and then their values, one byte each.

The estimate is Ertl's improved raw estimator (arXiv 1702.01284, algorithm 6), which needs no bias tables or thresholds.
Its standard error here is 0.81%.
"""

import math
from binascii import a2b_base64, b2a_base64
from collections.abc import Iterable, Sequence
from itertools import compress
from typing import Any, Final

import mmh3

from dynacache.errors import InvalidRequest

REGISTERS: Final = 1 << 14

BLOCK_REGISTERS: Final = 256

ESTIMATE_LIMIT: Final = 2**63 - 1
"""Caps the estimate if nearly all registers are at their limit, which real data never reaches."""

_RANK_BITS: Final = 50
"""The bits of a hash that do not select the register."""
_RANK_LIMIT: Final = _RANK_BITS + 1
_DENSE_BYTES: Final = BLOCK_REGISTERS * 6 // 8
_SPARSE_LIMIT: Final = _DENSE_BYTES // 2 - 1
_LETTERS: Final = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
_TO_LETTERS: Final = _LETTERS + bytes(192)
_TO_VALUES: Final = bytes(_LETTERS.find(byte) & 63 for byte in range(256))
_ALPHA: Final = 0.5 / math.log(2)

_SEED: Final = 1
"""With 0 the hash of an empty item would be 0, which is the highest rank."""
_hash = mmh3.mmh3_x64_128_utupledigest


def register_of(item: bytes) -> tuple[int, int, int]:
    """Return (block, index in the block, rank) of an item."""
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
    """Accept a block in canonical form. Raises InvalidRequest."""
    if type(payload) is bytes and 0 < len(payload) <= _DENSE_BYTES and len(payload) % 2 == 0:
        registers = unpack_registers(payload)
        if max(registers) <= _RANK_LIMIT and pack_registers(registers) == payload:
            return payload
    raise InvalidRequest(f"{name} is not a valid HyperLogLog block")


def union(payloads: Sequence[bytes]) -> bytes:
    """Return the payload with the maximum of each register."""
    if len(payloads) == 1:
        return payloads[0]
    return pack_registers(bytes(map(max, *map(unpack_registers, payloads))))


def merged(block_lists: Iterable[Sequence[Any]]) -> list[Any]:
    """Return the union of block lists."""
    blocks: dict[int, list[bytes]] = {}
    for block_list in block_lists:
        for number, payload in zip(block_list[::2], block_list[1::2], strict=True):
            blocks.setdefault(number, []).append(payload)
    return [part for number in sorted(blocks) for part in (number, union(blocks[number]))]


def estimate(payloads: Iterable[bytes]) -> int:
    """Return the estimated number of distinct items."""
    registers = b"".join(map(unpack_registers, payloads))
    counts = [registers.count(value) if value in registers else 0 for value in range(_RANK_LIMIT + 1)]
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
    """Ertl's sigma: the contribution of registers at zero, for a share below 1."""
    weight = 1.0
    result = share
    before = -1.0
    while result != before:
        share *= share
        before = result
        result += share * weight
        weight += weight
    return result


def _tau(share: float) -> float:
    """Ertl's tau: the contribution of registers at their limit."""
    if share in (0.0, 1.0):
        return 0.0
    weight = 1.0
    result = 1 - share
    before = -1.0
    while result != before:
        share = math.sqrt(share)
        before = result
        weight /= 2
        result -= (1 - share) ** 2 * weight
    return result / 3
