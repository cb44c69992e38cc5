"""Measures the local entries of some keys, for `dynacache scan --sizes`. That does not count as using them."""

from collections.abc import Callable
from typing import Any, Final

from dynacache.common.datatypes.codes import TYPE_NAMES
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.versioning.layout import KIND_AT, VALUE
from dynacache.common.wire.messages import KEY_LIMIT_BYTES
from dynacache.core.datatypes.reading import read
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.memory.accounting import stored_bytes
from dynacache.errors import InvalidRequest

KEYS_LIMIT: Final = 256
"""Keys that one report measures, which takes about half a millisecond."""
MEASURED_LIMIT_BYTES: Final = 4 * 1024 * 1024
"""A report ends once its entries have this size, because reading a record may copy it."""


def measure(
    keys: object, place: Callable[[bytes], bytes], engine: Engine, partition_shift: int, now_ms: int
) -> list[list[Any] | None]:
    """Return [bytes in memory, type] or None for each of the leading keys. Raises ``DynacacheError``."""
    if not isinstance(keys, list | tuple):
        raise InvalidRequest(f"sizes: got {keys!r:.80}, expected a list of keys")
    sizes: list[list[Any] | None] = []
    measured_bytes = 0
    for key in keys[:KEYS_LIMIT]:
        if type(key) is not bytes or not 0 < len(key) <= KEY_LIMIT_BYTES:
            raise InvalidRequest(f"sizes: got {key!r:.80}, expected a key of 1 to {KEY_LIMIT_BYTES} bytes")
        placed = place(key)
        record = engine.peek(partition_of_key(placed, partition_shift), placed)
        sizes.append(None if record is None else _size_and_type(placed, record, now_ms))
        measured_bytes += len(record or b"")
        if measured_bytes >= MEASURED_LIMIT_BYTES:
            break
    return sizes


def _size_and_type(key: bytes, record: bytes, now_ms: int) -> list[Any] | None:
    if record[KIND_AT] == VALUE:
        return [stored_bytes(key, record), "value"]
    view = read(record, now_ms)
    return [stored_bytes(key, record), TYPE_NAMES.get(view.collection, "value")] if view.found else None
