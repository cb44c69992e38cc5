"""The connections that have not authenticated yet.

When there are too many, the oldest from the host that has most makes room. Refusing the newest instead would let one
host that holds connections open lock everybody else out.
"""

import attrs

from dynacache.server.connections import Connection

__all__ = ["Strangers"]


@attrs.define(eq=False)
class Strangers:
    """Connections by host, oldest first."""

    _by_host: dict[str, dict[Connection, None]] = attrs.field(factory=dict)
    _count: int = 0

    def __len__(self) -> int:
        return self._count

    def add(self, connection: Connection) -> None:
        """Count a new connection."""
        self._by_host.setdefault(connection.address[0], {})[connection] = None
        self._count += 1

    def discard(self, connection: Connection) -> None:
        """Stop counting a connection, if it was counted."""
        host = connection.address[0]
        if connection in self._by_host.get(host, ()):
            del self._by_host[host][connection]
            self._count -= 1
            if not self._by_host[host]:
                del self._by_host[host]

    def most_dispensable(self) -> Connection:
        """Return the connection to close."""
        busiest = max(self._by_host.values(), key=len)
        return next(iter(busiest))
