"""Remembers the operation ids of recent sets and deletes, so that a client's retry creates no second version.

Only the key is kept with the id. A retry replicates the key's current record, which contains or supersedes the first
attempt's version. Ids live in two generations, so expiring them needs no queue and no timestamps.
"""

from dataclasses import dataclass, field


@dataclass(eq=False, slots=True)
class OperationIds:
    """Keys by operation id, for ``lifetime_s`` or ``limit`` entries, whichever is less."""

    limit: int
    lifetime_s: float
    _young: dict[bytes, bytes] = field(default_factory=dict)
    _old: dict[bytes, bytes] = field(default_factory=dict)
    _turned_at_s: float = 0.0

    def remember(self, operation_id: bytes, key: bytes) -> None:
        """Record that an operation was applied to ``key``."""
        if len(self._young) >= self.limit // 2:
            self._turn()
        self._young[operation_id] = key

    def recall(self, operation_id: bytes, key: bytes) -> bool:
        """Return whether the operation is known to have been applied to ``key`` here."""
        return (self._young.get(operation_id) or self._old.get(operation_id)) == key

    def forget(self) -> None:
        """Forget every operation, so that retries are applied again."""
        self._young, self._old = {}, {}

    def tick(self, now_s: float) -> None:
        """Drop the older generation when its lifetime has passed."""
        if now_s - self._turned_at_s >= self.lifetime_s:
            self._turned_at_s = now_s
            self._turn()

    def __len__(self) -> int:
        """Return how many ids are remembered."""
        return len(self._young) + len(self._old)

    def _turn(self) -> None:
        self._old = self._young
        self._young = {}
