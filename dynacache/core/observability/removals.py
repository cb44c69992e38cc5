"""How many entries each tag, pattern and flush has removed from this node, and which one removed a recent key.

Finding the cause takes about as long as the removal. So when many entries go within a second, only a sample of them is
examined, and each stands for those that were skipped.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from dynacache.common.placement.partitions import fingerprint
from dynacache.common.wire.marker_names import ALL_TAGS, FLUSH, PATTERN, TAG, parse_marker_name
from dynacache.core.observability.recent import PERIODS, Recent

COVERED_S: Final = 600.0
"""How far reports look back. An invalidation causes misses for some time."""
REPORTED_LIMIT: Final = 200
KEYS_LIMIT: Final = 2_048
"""The keys whose cause is remembered. Also those that are examined between two ticks before sampling begins."""
SCOPES: Final = {FLUSH: "flush", ALL_TAGS: "all tags", PATTERN: "pattern", TAG: "tag"}

_REMOVED: Final = "removed"


@attrs.define(eq=False)
class Removals:
    """The counts of one node. Call `tick` about once a second."""

    cause_of: Callable[[bytes, bytes], bytes | None]
    """Returns the name of the marker that invalidates a key's record."""
    _counts: Recent[bytes] = attrs.field(factory=lambda: Recent(COVERED_S / (PERIODS - 1)), init=False)
    _causes: dict[int, bytes] = attrs.field(factory=dict, init=False)
    """By the key's fingerprint, oldest first."""
    _since_tick: int = attrs.field(default=0, init=False)
    _skipped: int = attrs.field(default=0, init=False)

    def add(self, keys: Sequence[bytes], records: Sequence[bytes]) -> None:
        """Count records that are being removed."""
        stride = 1 + self._since_tick // KEYS_LIMIT
        self._since_tick += len(keys)
        counted = -self._skipped
        for at in range(max(0, stride - self._skipped - 1), len(keys), stride):
            if (cause := self.cause_of(keys[at], records[at])) is not None:
                self._counts.add(cause, _REMOVED, at + 1 - counted)
                self._remember(fingerprint(keys[at]), cause)
            counted = at + 1
        self._skipped = len(keys) - counted

    def tick(self, now_s: float) -> None:
        """Examine every record again."""
        self._counts.tick(now_s)
        self._since_tick = 0

    def most(self) -> list[dict[str, Any]]:
        """Describe the markers that have recently removed most."""
        rows = self._counts.rows(REPORTED_LIMIT).items()
        return [{**describe_marker(name), _REMOVED: row[_REMOVED]} for name, row in rows if name is not None]

    def cause_for(self, key: bytes) -> bytes | None:
        """Return the name of the marker that last removed a key, if that is remembered."""
        return self._causes.get(fingerprint(key))

    def _remember(self, number: int, cause: bytes) -> None:
        causes = self._causes
        causes.pop(number, None)
        causes[number] = cause
        if len(causes) > KEYS_LIMIT:
            del causes[next(iter(causes))]


def describe_marker(name: bytes) -> dict[str, Any]:
    """Return the scope, the namespace, and the tag or pattern of a marker."""
    kind, namespace, argument = parse_marker_name(name)
    return {"scope": SCOPES[kind], "namespace": namespace.decode(), "name": argument}
