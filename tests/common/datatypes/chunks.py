"""Builds the chunk lists in which bitmaps travel."""

from pyroaring import BitMap

from dynacache.common.datatypes.bit_chunks import CHUNK_BITS, pack_bits


def chunks_of(offsets):
    """Return the chunk list in which the bits at these offsets are set."""
    chunks = {}
    for offset in offsets:
        chunks.setdefault(offset // CHUNK_BITS, []).append(offset % CHUNK_BITS)
    return [part for number in sorted(chunks) for part in (number, pack_bits(BitMap(chunks[number])))]
