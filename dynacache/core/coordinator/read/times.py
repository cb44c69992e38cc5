"""A replica's answer when it is asked only for the timestamp of a key. That does not count as a use of the key."""

from dynacache.core.coordinator.local.watermarks import absence
from dynacache.core.runtime.routes import Route
from dynacache.core.storage.engine import Engine
from dynacache.core.versioning.records import packed


def time_answer(store: Engine, route: Route, partition: int, key: bytes) -> list[int] | int | None:
    """Answer as a ``READ_REPLY`` does, with ``[timestamp]`` in place of a record."""
    if not route.complete:
        return False
    record = store.peek(partition, key)
    return absence(store, partition, key) if record is None else [packed.time_of(record)]
