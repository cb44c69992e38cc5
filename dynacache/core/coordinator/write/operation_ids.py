"""Remembers the operation ids of recent sets and deletes, so that a client's retry creates no second version.

Only a 16-byte digest of the id and its key is kept. A retry replicates the key's current record, which contains or
supersedes the first attempt's version. Ids live in two generations, so expiring them needs no queue and no timestamps.
"""

from typing import Final

from mmh3 import mmh3_x64_128_digest as _digest

from dynacache.core.storage import primitives

FOUND_NOTHING: Final = b" found nothing"
"""A delete of an absent key is remembered under its id with this suffix too, so that its retry does not answer true."""

_IDS_PER_BUCKET: Final = 32


class OperationIds:
    """A set of recent operations. It keeps each for ``lifetime_s``, but no more than ``limit`` of them."""

    limit: int
    lifetime_s: float
    _buckets: list[bytes]
    """Each bucket is a concatenation of digests, oldest first."""

    _old_bytes: list[int]
    """By bucket, the length of its older generation."""

    _young_count: int
    _old_count: int

    def __init__(self, limit: int, lifetime_s: float) -> None:
        self.limit = limit
        self.lifetime_s = lifetime_s
        self._rotated_at_s = 0.0
        self._recalled_bucket = 0
        self._recalled_digest = b""
        self._bucket_count = self.limit // _IDS_PER_BUCKET + 1
        self._generation_limit = self.limit // 2
        self.forget()

    def remember(self, operation_id: bytes, key: bytes) -> None:
        """Record that an operation was applied to ``key``."""
        self.recall(operation_id, key)
        self.remember_recalled()

    def recall(self, operation_id: bytes, key: bytes) -> bool:
        """Return whether the operation is known to have been applied to ``key`` here."""
        self._recalled_bucket = bucket = primitives.key_hash(operation_id) % self._bucket_count
        self._recalled_digest = digest = _digest(operation_id + key, len(key))
        return self._buckets[bucket].find(digest) >= 0

    def remember_recalled(self) -> None:
        """Record that the operation of the latest ``recall`` was applied."""
        if self._young_count >= self._generation_limit:
            self._rotate()
        self._young_count += 1
        self._buckets[self._recalled_bucket] += self._recalled_digest

    def forget(self) -> None:
        """Forget every operation, so that retries are applied again."""
        self._buckets = [b""] * self._bucket_count
        self._old_bytes = [0] * self._bucket_count
        self._young_count = self._old_count = 0

    def tick(self, now_s: float) -> None:
        """Drop the older generation when its lifetime has passed."""
        if now_s - self._rotated_at_s >= self.lifetime_s:
            self._rotated_at_s = now_s
            self._rotate()

    def __len__(self) -> int:
        """Return how many ids are remembered."""
        return self._young_count + self._old_count

    def _rotate(self) -> None:
        if len(self):
            self._buckets = [bucket[old:] for bucket, old in zip(self._buckets, self._old_bytes, strict=True)]
            self._old_bytes = list(map(len, self._buckets))
            self._old_count = self._young_count
            self._young_count = 0
