"""The change log with the names of keys, which Redis listeners follow for ``CLIENT TRACKING``."""

from typing import Final

import attrs

from dynacache.core.coordinator.local.named_changes import Subject
from dynacache.core.coordinator.push.subscriptions import Batch

LIMIT_BYTES: Final = 1024 * 1024
"""At this size, the older half of the log is dropped."""
_CHANGE_BYTES: Final = 88
"""The memory of a change without its key."""


@attrs.define(eq=False)
class NamedLog:
    """Recent changes in the form of ``wire.named_changes``."""

    grant: None = None
    """A limited token cannot follow this log."""
    last: int = 1
    """The number of the latest change. Position 0 is always too far behind."""
    _subjects: list[Subject] = attrs.field(factory=list)
    _digests: list[int] = attrs.field(factory=list)
    _size_bytes: int = 0

    def add(self, subject: Subject, digest: int) -> None:
        """Append a change."""
        self.last += 1
        self._subjects.append(subject)
        self._digests.append(digest)
        self._size_bytes += _size_bytes(subject)
        if self._size_bytes > LIMIT_BYTES:
            half = len(self._subjects) // 2
            self._size_bytes -= sum(map(_size_bytes, self._subjects[:half]))
            del self._subjects[:half]
            del self._digests[:half]

    def since(self, position: int) -> Batch:
        """Return all changes after a position, or report them all as lost."""
        count = self.last - position
        if count > len(self._subjects):
            return Batch(self.last, lost=count, fields=[])
        fields = [self._subjects[-count:], self._digests[-count:]] if count else []
        return Batch(self.last, lost=0, fields=fields)


def _size_bytes(subject: Subject) -> int:
    return _CHANGE_BYTES + len(subject or "")
