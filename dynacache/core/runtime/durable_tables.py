"""Named key-value tables in which other cores keep state that must survive a restart.

Changes are logged in order and included in snapshots. ``when_synced`` tells when they are durable, whatever the fsync
policy. Without a data directory the tables are plain dictionaries.
"""

from collections import deque
from collections.abc import Callable

import attrs

WAITING_LIMIT = 10_000
"""Callbacks that may wait for a sync. Beyond it, the oldest is dropped."""


@attrs.define(eq=False)
class DurableTable:
    """One table. Read ``entries`` directly, and change it through the methods."""

    name: str
    _changed: Callable[[str, bytes, bytes | None], None]
    entries: dict[bytes, bytes] = attrs.field(factory=dict)

    def put(self, key: bytes, value: bytes) -> None:
        """Set a key."""
        self.entries[key] = value
        self._changed(self.name, key, value)

    def delete(self, key: bytes) -> None:
        """Remove a key, if it is there."""
        if self.entries.pop(key, None) is not None:
            self._changed(self.name, key, None)


@attrs.define(eq=False)
class DurableTables:
    """All tables of a node."""

    is_enabled: bool = False
    """The node has a data directory."""
    is_intact: bool = False
    """The tables started with every change that an earlier process on this directory saw synced."""
    previous_incarnation: int = 0
    """The last process that used this directory, or 0."""
    tables: dict[str, DurableTable] = attrs.field(factory=dict, init=False)
    changes: list[tuple[str, bytes, bytes | None]] = attrs.field(factory=list, init=False)
    """(table, key, value or None) that the log has yet to take."""
    position: int = attrs.field(default=0, init=False)
    """The number of changes so far."""
    synced_position: int = attrs.field(default=0, init=False)
    _waiting: deque[tuple[int, Callable[[], None]]] = attrs.field(
        factory=lambda: deque(maxlen=WAITING_LIMIT), init=False
    )

    def table(self, name: str) -> DurableTable:
        """Return the table of this name, which is empty if it is new."""
        if name not in self.tables:
            self.tables[name] = DurableTable(name, self._changed)
        return self.tables[name]

    def when_synced(self, callback: Callable[[], None]) -> None:
        """Call back once every change so far is durable: at once, or within a later turn of the node."""
        if self.synced_position == self.position and not self._waiting:
            callback()
        else:
            self._waiting.append((self.position, callback))

    def synced(self, position: int) -> None:
        """Note that the first ``position`` changes are durable, and call those who waited for them."""
        self.synced_position = max(self.synced_position, position)
        while self._waiting and self._waiting[0][0] <= self.synced_position:
            self._waiting.popleft()[1]()

    def _changed(self, name: str, key: bytes, value: bytes | None) -> None:
        if self.is_enabled:
            self.changes.append((name, key, value))
            self.position += 1
