"""A storage engine in this process, with virtual time and no sockets."""

from random import Random

from dynacache.common.placement.partitions import key_hash, partition_of
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.config import StorageSettings
from dynacache.core.storage.engine import Engine
from dynacache.core.versioning.records import packed

START_MS = 1_700_000_000_000
"""The wall clock when a store is created."""


class Store:
    """A storage engine that is read and written by key."""

    def __init__(self, settings: StorageSettings, partitions: int, random: Random, actor: int = 1) -> None:
        self.engine = Engine(settings, partitions, random)
        self._partitions = partitions
        self._issuer = ActorIssuer(actor)

    def partition_of(self, key: bytes) -> int:
        """Return a key's partition."""
        return partition_of(key_hash(key), self._partitions)

    def get(self, key: bytes, now_ms: int = START_MS) -> bytes | None:
        """Return a key's record."""
        return self.engine.get(self.partition_of(key), key, now_ms)

    def put(self, key: bytes, value: bytes, hybrid_time: int, expire_ms: int = 0, old: bytes | None = None) -> bytes:
        """Store a new version, and return the record to replicate."""
        local, sent = packed.write(
            old, self._issuer, hybrid_time, expire_ms, packed.RAW, value, milliseconds(hybrid_time)
        )
        self.engine.put(self.partition_of(key), key, local)
        return sent
