"""Tells an operator who would lose access if the accepted secrets were removed, which ends a rotation.

Open connections do not show everyone: an HTTP client authenticates each request, and others connect only briefly. So
recent logins are remembered too.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any, Final

import attrs

from dynacache.core.security.grants import Grant
from dynacache.server.connections import Connection

HOSTS_LIMIT: Final = 100
LOGIN_KEPT_S: Final = 120.0


@attrs.define(eq=False)
class Rotation:
    """The users of the secrets that a node accepts, but does not present."""

    accepted: Sequence[Grant] = ()
    _logins_s: dict[str, float] = attrs.field(factory=dict, init=False)
    """The time of each host's last login, the oldest first."""

    def follow(self, accepted: Sequence[Grant]) -> None:
        """Take the current secrets. Logins with earlier ones say nothing about these."""
        if accepted != self.accepted:
            self.accepted = accepted
            self._logins_s.clear()

    def note_login(self, grant: Grant, host: str, now_s: float) -> None:
        """Remember a client's login if it used an accepted secret."""
        if grant in self.accepted:
            self._logins_s.pop(host, None)
            self._logins_s[host] = now_s
            if len(self._logins_s) > HOSTS_LIMIT:
                del self._logins_s[next(iter(self._logins_s))]

    def report(self, connections: Iterable[Connection], now_s: float) -> dict[str, Any]:
        """Count the connections, which are given oldest first, and name their hosts and those of recent logins."""
        inbound = (each for each in connections if each.open and not each.outbound)
        # A peer's earlier link stays open for a while after it has been renewed.
        in_use = {(each.node_id or each.number, each.role): each for each in inbound}
        by_host = Counter(each.address[0] for each in in_use.values() if each.grant in self.accepted)
        return {
            "connections": by_host.total(),
            "connections_by_host": dict(by_host.most_common(HOSTS_LIMIT)),
            "recent_logins": [host for host, time_s in self._logins_s.items() if now_s - time_s <= LOGIN_KEPT_S],
        }
