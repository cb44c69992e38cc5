"""The recent changes of a connection with ``NOLOOP``.

A replica's report is hidden only if the replica went between exactly the two states that a write of this connection
found and left. A replica that got another's change with it has made a different step. Forgetting a change is always
safe, because its reports then invalidate the key.
"""

from collections import OrderedDict
from typing import Final

import attrs

from dynacache.core.coordinator.local.named_changes import UNCHANGED, change_digest

LIMIT_COUNT: Final = 4_096
_LIFETIME_TICKS: Final = 8


@attrs.define(eq=False)
class _History:
    """Consecutive changes of one key."""

    state: int = 0
    """What the last one has left."""
    tick: int = 0
    digests: set[int] = attrs.field(factory=lambda: {UNCHANGED})


@attrs.define(eq=False)
class OwnChanges:
    """Give it what each request has found and left, in the order of the requests."""

    _by_key: OrderedDict[bytes, _History] = attrs.field(factory=OrderedDict)
    _count: int = 0
    _ticks: int = 0

    def __contains__(self, key: bytes) -> bool:
        return key in self._by_key

    def includes(self, key: bytes, digest: int) -> bool:
        """Return whether a reported change is one of these."""
        return key in self._by_key and digest in self._by_key[key].digests

    def found(self, key: bytes, state: int) -> None:
        """Note what a request has seen. If a lagging replica has answered, its report must not be hidden."""
        if key in self._by_key and self._by_key[key].state != state:
            self.forget(key)

    def add(self, key: bytes, before: int, after: int) -> None:
        """Note a write."""
        history = self._by_key.get(key) or _History()
        self.forget(key)
        history.state = after
        history.tick = self._ticks
        history.digests.add(change_digest(before, after))
        self._by_key[key] = history
        self._count += len(history.digests)
        while self._count > LIMIT_COUNT:
            self.forget(next(iter(self._by_key)))

    def forget(self, key: bytes) -> None:
        """Hide no more reports of a key's earlier changes."""
        if key in self._by_key:
            self._count -= len(self._by_key.pop(key).digests)

    def tick(self) -> None:
        """Forget the changes that every healthy replica has reported by now."""
        self._ticks += 1
        for key in [key for key, each in self._by_key.items() if each.tick + _LIFETIME_TICKS < self._ticks]:
            self.forget(key)
