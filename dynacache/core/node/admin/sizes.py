"""Measures the local entries of some keys, for `scan --sizes` and `--siblings`. That does not count as a use."""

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
) -> tuple[list[list[Any] | None], list[int]]:
    """Return [bytes in memory, type] or None for each of the leading keys, and the number of its siblings.

    Raises ``DynacacheError``.
    """
    if not isinstance(keys, list | tuple):
        raise InvalidRequest(f"sizes: got {keys!r:.80}, expected a list of keys")
    sizes: list[list[Any] | None] = []
    siblings = []
    measured_bytes = 0
    for key in keys[:KEYS_LIMIT]:
        if type(key) is not bytes or not 0 < len(key) <= KEY_LIMIT_BYTES:
            raise InvalidRequest(f"sizes: got {key!r:.80}, expected a key of 1 to {KEY_LIMIT_BYTES} bytes")
        placed = place(key)
        record = engine.peek(partition_of_key(placed, partition_shift), placed)
        size, sibling_count = (None, 0) if record is None else _measured(placed, record, now_ms)
        sizes.append(size)
        siblings.append(sibling_count)
        measured_bytes += len(record or b"")
        if measured_bytes >= MEASURED_LIMIT_BYTES:
            break
    return sizes, siblings


def _measured(key: bytes, record: bytes, now_ms: int) -> tuple[list[Any] | None, int]:
    if record[KIND_AT] == VALUE:
        return [stored_bytes(key, record), "value"], 0
    view = read(record, now_ms)
    if not view.found:
        return None, 0
    return [stored_bytes(key, record), TYPE_NAMES.get(view.collection, "value")], len(view.distinct_siblings())
