"""A node's latest slow requests, of all protocols.

The request meter reports native requests, and ``redis.statistics`` the Redis commands that are not translated inline.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

import attrs

from dynacache.common.namespaces.names import user_key
from dynacache.core.security.grants import Grant

ENTRIES_LIMIT: Final = 128
WORDS_LIMIT: Final = 32
WORD_LIMIT_BYTES: Final = 128


class Sender(NamedTuple):
    """The client of a slow request."""

    protocol: str
    address: str
    name: str
    """Its ``CLIENT SETNAME``, or else the name of its token."""


class SlowRequest(NamedTuple):
    """One entry."""

    id: int
    time_ms: int
    duration_us: int
    sender: Sender
    words: tuple[bytes, ...]
    """The command and its arguments, shortened."""
    keys: tuple[bytes, ...]
    """Qualified."""
    ended_s: float
    """When the first request of this entry ended, on the monotonic clock."""
    others: int = 0
    """The slow requests of the same client that began before then. The entry describes the slowest of them all."""

    @property
    def shown_words(self) -> tuple[bytes, ...]:
        """Its words, and the number of the others."""
        return (*self.words, b"... (and %d more in its pipeline)" % self.others) if self.others else self.words


@attrs.define(eq=False)
class SlowLog:
    """Callers compare a duration with ``threshold_s`` before they describe the request."""

    threshold_s: float
    wall_ms: Callable[[], int]
    _entries: deque[SlowRequest] = attrs.field(factory=lambda: deque(maxlen=ENTRIES_LIMIT), init=False)
    _next_id: int = attrs.field(default=0, init=False)

    def add(
        self, began_s: float, ended_s: float, sender: Sender, words: Sequence[bytes], keys: Sequence[bytes]
    ) -> None:
        """Record a request, and forget the oldest if the log is full. Those of one pipeline share an entry."""
        shown = [_shortened(word) for word in words[:WORDS_LIMIT]]
        if len(words) > WORDS_LIMIT:
            shown[-1] = b"... (%d more arguments)" % (len(words) - WORDS_LIMIT + 1)
        duration_us = round((ended_s - began_s) * 1e6)
        kept_keys = tuple(keys[:WORDS_LIMIT])
        entry = SlowRequest(self._next_id, self.wall_ms(), duration_us, sender, tuple(shown), kept_keys, ended_s)
        for at, earlier in enumerate(self._entries):
            if earlier.ended_s <= began_s:
                break
            if earlier.sender == sender:
                slowest = max(earlier, entry, key=lambda each: each.duration_us)
                self._entries[at] = slowest._replace(id=earlier.id, ended_s=earlier.ended_s, others=earlier.others + 1)
                return
        self._entries.appendleft(entry)
        self._next_id += 1

    def entries(self, grant: Grant | None = None) -> list[SlowRequest]:
        """Return the entries, newest first. A limited token gets only the commands on its keys, and only those keys."""
        if grant is None or grant.is_unlimited:
            return list(self._entries)
        visible = []
        for entry in self._entries:
            if keys := tuple(filter(grant.covers, entry.keys)):
                words = (entry.words[0], *(_shortened(user_key(key)) for key in keys))
                visible.append(entry._replace(words=words, keys=keys))
        return visible

    def clear(self) -> None:
        """Forget all entries."""
        self._entries.clear()

    def report(self) -> dict[str, Any]:
        """Return the report ``slowlog``."""
        rows = [
            {"time_ms": each.time_ms, "duration_us": each.duration_us, "command": each.shown_words}
            | each.sender._asdict()
            for each in self._entries
        ]
        return {"threshold_ms": self.threshold_s * 1000, "entries": rows}


def _shortened(word: bytes) -> bytes:
    excess = len(word) - WORD_LIMIT_BYTES
    return bytes(word) if excess <= 0 else b"%b... (%d more bytes)" % (word[:WORD_LIMIT_BYTES], excess)
