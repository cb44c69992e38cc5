"""Encoding and validation of PULL and PAGE.

A PULL lists partitions, each with a cursor and the puller's Merkle root. A PAGE has the source's replica states, its
number of hints for the puller, and a part for as many of the partitions as fit. Most partitions of a small cluster are
empty or equal, so one message covers many.

A cursor is 0 at first. It includes the source's snapshot number, so a restarted source recognises an old one. A page is
fully validated before any of it is merged.
"""

import enum
import struct
from collections.abc import Collection, Sequence
from typing import Any

import attrs
from pyroaring import BitMap

from dynacache.common.placement.checks import U64_MAX, WireValueError, integer, sequence, shown
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.placement.placement import Placement
from dynacache.common.wire import peers
from dynacache.common.wire.messages import KEY_LIMIT_BYTES
from dynacache.common.wire.rows import ABSENT, position, unpack
from dynacache.config.transfer import PAGE_LIMIT_BYTES
from dynacache.core.events import Message
from dynacache.core.repair.replica_state import pack_partitions, unpack_last_syncs, unpack_partitions, unpack_state
from dynacache.core.repair.transfer.leaves import LEAVES_PER_PULL, LEVEL_LIMIT, EqualLeaves
from dynacache.core.storage.inventory import Inventory
from dynacache.core.storage.tables import PREFIX_END
from dynacache.core.storage.uses import USES_LIMIT
from dynacache.core.versioning.records import packed

PARTITIONS_PER_PULL = 256

RECORD_COST_BYTES = 1_024
"""Added to each record's size for the rate limit. Processing a record takes as long as copying this many bytes."""

KNOWN_COST_BYTES = 128
"""The same for an entry that was left out, because the puller's inventory has it."""

GHOST_BYTES = 28
"""A ghost on the wire: fingerprint, hybrid time, version hash, expiry second."""


class Outcome(enum.IntEnum):
    """How a part ends. The numbers are part of the wire protocol."""

    MORE = 0  # ask again with the cursor
    LAST = 1  # the whole partition was sent, or was equal to the puller's
    LOST = 2  # the source does not know the cursor: start again
    BUSY = 3  # retry later


@attrs.frozen
class Wanted:
    """One partition of a PULL."""

    partition: int
    cursor: int
    root: int
    leaves: bytes = b""
    """The digests of the puller's Merkle leaves, if it asks only for those that differ."""
    inventory: Inventory | None = None


@attrs.frozen
class Pull:
    """A decoded PULL."""

    wanted: list[Wanted]
    limit_bytes: int


@attrs.frozen
class Part:
    """One partition of a PAGE; ``records`` alternates keys and records."""

    partition: int
    outcome: Outcome
    cursor: int = 0
    records: list[Any] = attrs.field(factory=list)
    ghosts: bytes = b""
    watermark: int = 0
    """The source's watermark, sent with the last part."""
    equal: bool = False
    """The part is empty because the puller's replica equals the source's."""
    skipped: EqualLeaves | None = None
    """The leaves that were left out, sent with the watermark."""
    uses: bytes = b""
    """A byte for each record (``storage.uses``), or nothing if none is in use."""
    known: Sequence[int] = ()
    """The fingerprints of the entries that were left out, because the puller's inventory has them."""
    position: int = 0
    """The tree position at which the next inventory begins."""

    def to_wire(self) -> list[object]:
        fields = [self.partition, int(self.outcome), self.cursor, self.records, self.ghosts]
        compared = [_pack_numbers(self.known), self.position] if self.known or self.position else []
        if not (self.watermark or self.uses or compared):
            return fields
        fields += [bool(self.watermark), self.watermark, self.equal]
        skipped = () if self.skipped is None else (self.skipped.level, pack_partitions(self.skipped.leaves))
        if self.uses or compared:
            return [*fields, *(skipped or (None, None)), self.uses, *compared]
        return [*fields, *skipped]

    @property
    def work_bytes(self) -> int:
        """What the rate limit adds to its size."""
        return RECORD_COST_BYTES * (len(self.records) >> 1) + KNOWN_COST_BYTES * len(self.known)


@attrs.frozen
class Page:
    """A decoded PAGE."""

    warming: BitMap
    stale: BitMap
    hints_left: int
    parts: list[Part]
    size_bytes: int
    last_syncs_ms: dict[int, int] = attrs.field(factory=dict)

    @property
    def record_count(self) -> int:
        return sum(len(part.records) for part in self.parts) >> 1

    @property
    def cost_bytes(self) -> int:
        """The page's cost for the rate limit."""
        return self.size_bytes + sum(part.work_bytes for part in self.parts)


def part_bytes(part: Part) -> int:
    """Return the bytes of content in a part."""
    return sum(map(len, part.records)) + len(part.ghosts)


def pack_inventory(inventory: Inventory) -> list[object]:
    """Return an inventory as it travels."""
    return [inventory.end, _pack_numbers(sorted(inventory.records)), _pack_numbers(sorted(inventory.ghosts))]


def _inventory(item: object) -> Inventory:
    end, records, ghosts = sequence(item, "inventory", 3, 3)
    return Inventory(integer(end, "end", 1, PREFIX_END), frozenset(_numbers(records)), frozenset(_numbers(ghosts)))


def _pack_numbers(numbers: Sequence[int]) -> bytes:
    return struct.pack(f">{len(numbers)}Q", *numbers)


def _numbers(content: object) -> tuple[int, ...]:
    if type(content) is not bytes or len(content) & 7:
        raise WireValueError(f"hashes: got {shown(content)}, expected bytes in multiples of 8")
    return struct.unpack(f">{len(content) >> 3}Q", content)


def read_pull(message: Message, placement: Placement) -> Pull:
    """Decode a PULL. Raises ValueError."""
    pull = unpack(peers.Pull, sequence(message, "PULL", position(peers.Pull, "limit_bytes") + 1, 64))
    wanted = []
    items = sequence(pull.wanted, "partitions", 0, PARTITIONS_PER_PULL)
    listed = [b""] * len(items) if pull.leaves is ABSENT else sequence(pull.leaves, "leaves", len(items), len(items))
    for item, leaves in zip(items, listed, strict=True):
        if (
            type(leaves) is not bytes
            or len(leaves) & 7
            or len(leaves).bit_count() > 1
            or len(leaves) > 8 * LEAVES_PER_PULL
        ):
            raise WireValueError(f"leaves: got {shown(leaves)}, expected the digests of one level of a tree")
        partition, cursor, root = sequence(item, "partition", 3, 3)
        if type(partition) is not int or not placement.has(partition):
            raise WireValueError(f"partition: got {shown(partition)}, expected one that there is")
        wanted.append(
            Wanted(partition, integer(cursor, "cursor", 0, U64_MAX), integer(root, "root", 0, U64_MAX), leaves)
        )
    if pull.inventories is not ABSENT:
        inventories = map(_inventory, sequence(pull.inventories, "inventories", len(items), len(items)))
        wanted = [attrs.evolve(each, inventory=inventory) for each, inventory in zip(wanted, inventories, strict=True)]
    return Pull(wanted, integer(pull.limit_bytes, "limit_bytes", 1, PAGE_LIMIT_BYTES))


def read_page(message: Message, asked: Collection[int], placement: Placement) -> Page:
    """Decode the PAGE that answers a pull of ``asked``. Raises ValueError."""
    page = unpack(peers.Page, sequence(message, "PAGE", position(peers.Page, "parts") + 1, 64))
    warming, stale = unpack_state(page.state, placement.numbers_end)
    hints_left = integer(page.hints_left, "hints", 0, U64_MAX)
    left = set(asked)
    parts = []
    for item in sequence(page.parts, "parts", 0, len(asked)):
        part = _part(item, placement.shift)
        if part.partition not in left:
            raise WireValueError(f"part: got partition {part.partition}, expected one that was asked for, once")
        left.discard(part.partition)
        parts.append(part)
    return Page(
        warming=warming,
        stale=stale,
        last_syncs_ms=unpack_last_syncs(page.state, placement.numbers_end),
        hints_left=hints_left,
        parts=parts,
        size_bytes=sum(map(part_bytes, parts)),
    )


def _part(item: object, shift: int) -> Part:
    fields = sequence(item, "part", 5, 64)
    partition, outcome, cursor, records, ghosts = fields[:5]
    watermark = 0
    equal = False
    if len(fields) > 7:
        watermark = integer(fields[6], "watermark", 0, U64_MAX)
        equal = fields[7] is True
    skipped = None
    if len(fields) > 9 and fields[8] is not None:
        level = integer(fields[8], "level", 0, LEVEL_LIMIT)
        skipped = EqualLeaves(level, unpack_partitions(fields[9], 1 << level))
    if type(records) is not list or len(records) & 1:
        raise WireValueError(f"records: got {shown(records)}, expected pairs of key and record")
    for index in range(0, len(records), 2):
        key = records[index]
        if type(key) is not bytes or not 0 < len(key) <= KEY_LIMIT_BYTES:
            raise WireValueError(f"key: got {shown(key)}, expected 1 to {KEY_LIMIT_BYTES} bytes")
        if partition_of_key(key, shift) != partition:
            raise WireValueError(f"key: got {shown(key)}, expected one of partition {shown(partition)}")
        if not packed.is_well_formed(records[index + 1]):
            raise WireValueError(f"record of {shown(key)}: malformed")
    if type(ghosts) is not bytes or len(ghosts) % GHOST_BYTES:
        raise WireValueError(f"ghosts: got {shown(ghosts)}, expected bytes in multiples of {GHOST_BYTES}")
    kind = Outcome(integer(outcome, "outcome", 0, len(Outcome) - 1))
    cursor = integer(cursor, "cursor", 0, U64_MAX)
    if (kind is Outcome.MORE) != (cursor > 0):
        raise WireValueError(f"cursor: got {cursor}, expected one above 0 exactly where more follows")
    uses = fields[10] if len(fields) > 10 else b""
    if type(uses) is not bytes or (uses and (2 * len(uses) != len(records) or max(uses) > USES_LIMIT)):
        raise WireValueError(f"uses: got {shown(uses)}, expected a byte from 0 to {USES_LIMIT} for each record")
    partition = integer(partition, "partition", 0, 1 << 32)
    known = _numbers(fields[11]) if len(fields) > 12 else ()
    following = integer(fields[12], "position", 0, PREFIX_END - 1) if len(fields) > 12 else 0
    return Part(partition, kind, cursor, records, ghosts, watermark, equal, skipped, uses, known, following)
