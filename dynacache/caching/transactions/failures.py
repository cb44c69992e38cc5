"""What happens when transaction tracking itself fails.

Nothing is then known about that transaction: neither what it has written, nor which threads and tasks use it. So the
process stores no loaded result until it has ended. This module relies on no other part of tracking.
"""

import weakref
from typing import Final, Protocol

from dynacache.caching.transactions.changes import tick


class Resource(Protocol):
    """A connection or session."""

    def in_transaction(self) -> bool:
        """Return whether it has an open transaction. Any thread may ask."""


class Failures:
    """The failures of tracking in one process."""

    def __init__(self) -> None:
        self.last_at = 0
        """The tick of the last one, or 0."""
        self._untracked: set[weakref.ref[Resource]] = set()

    def note(self, resource: Resource) -> None:
        """Note that an event of a resource's transaction was missed."""
        self._untracked.add(weakref.ref(resource, self._untracked.discard))
        self.last_at = tick()

    def note_end(self, resource: Resource) -> None:
        """Note that a resource's transaction has ended, so that its next one is trusted again."""
        self._untracked.discard(weakref.ref(resource))

    def affect_call(self, called_at: int) -> bool:
        """Return whether a call that began at some tick may read in a transaction that is not tracked."""
        resources = [ref() for ref in self._untracked.copy()]
        return self.last_at > called_at or any(each is not None and each.in_transaction() for each in resources)


FAILURES: Final = Failures()
