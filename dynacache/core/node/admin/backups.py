"""What a node knows about backups: the last complete one, and how far back the cluster remembers deletes."""

from typing import Any, Final

import attrs
import msgpack

from dynacache.common.versioning.encoding import pack
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.core.cluster.bootstrap.outcome import Founded, Joined
from dynacache.core.metadata.catalogue import Catalogue
from dynacache.core.node.admin.namespaces import PendingChange
from dynacache.core.node.peers.members import Members
from dynacache.core.runtime.turn import Turn
from dynacache.errors import InvalidRequest
from dynacache.types import Level

_ENTRY_NAME: Final = b"B"
"""The catalogue entry of the last backup. Its timestamp is when that finished."""


@attrs.define(eq=False)
class Backups:
    """Serves the report ``backup`` and the command ``backup_done``. ``grace_ms`` is how long tombstones are kept."""

    turn: Turn
    members: Members
    catalogue: Catalogue
    grace_ms: int

    def report(self) -> dict[str, Any]:
        """Return what a backup or restore needs to begin. Deletes up to ``forgotten_ms`` may have left no trace."""
        members = self.members
        clock = self.turn.clock
        members.namespaces.require_known()
        horizon_ms = self.turn.now_ms - self.grace_ms + clock.max_skew_ms
        return {
            "cluster": members.table.cluster_id.hex(),
            "partitions": [[numbers.start, numbers.stop] for numbers in members.placement.partitions],
            "clock": clock.last,
            "value_limit_bytes": self.turn.value_limit_bytes,
            "skew_ms": clock.max_skew_ms,
            "forgotten_ms": horizon_ms if horizon_ms > self._founded_ms() else 0,
            **self.statistics(),
        }

    def done(self, keys: int, size_bytes: int) -> PendingChange:
        """Announce a complete backup to every node."""
        if min(keys, size_bytes) < 0:
            raise InvalidRequest(f"backup_done: got {keys} keys and {size_bytes} bytes, expected 0 or more")
        entry = (_ENTRY_NAME, self.turn.timestamp(), pack([keys, size_bytes]))
        return PendingChange(entry, Level.ONE, answer=self.statistics)

    def statistics(self) -> dict[str, int]:
        """Return the Unix time, keys and size of the last backup; zeros if there was none."""
        stamp, value = self.catalogue.get(_ENTRY_NAME) or (0, b"")
        try:
            keys, size_bytes = map(int, msgpack.unpackb(value)[:2])
        except (ValueError, TypeError, KeyError, OverflowError, msgpack.UnpackException):
            keys = 0
            size_bytes = 0
        return {"last_backup_s": milliseconds(stamp) // 1000, "last_backup_keys": keys, "last_backup_bytes": size_bytes}

    def _founded_ms(self) -> int:
        """Return when the last founder started. The cluster served no request before."""
        outcome = self.members.bootstrap.outcome
        if not isinstance(outcome, Founded | Joined):
            return 0
        return max((milliseconds(incarnation) for _, incarnation in outcome.record.founders), default=0)
