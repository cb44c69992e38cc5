"""Writes logs as JSON lines from a separate thread.

A full stderr pipe would block the event loop, so notes go through a bounded queue. When that is full they are dropped,
and the next line counts them. Cache keys may be secret, so fields named like a key are logged as a short hash.

In systemd's journal, each line begins with its syslog priority, which the journal removes. See sd-daemon(3).
"""

import hashlib
import json
import os
import queue
import sys
import threading
from typing import Any, Final, TextIO

import attrs

from dynacache.common.entropy import instant_now
from dynacache.core.events import Note

QUEUE_LIMIT: Final = 10_000
"""The most notes that may wait to be written."""
CLOSE_TIMEOUT_S: Final = 1.0
LEVELS: Final = {"debug": 10, "info": 20, "warning": 30, "error": 40}
_PRIORITIES: Final = {"debug": "<7>", "info": "<6>", "warning": "<4>", "error": "<3>"}
_KEY_FIELDS: Final = frozenset({"key", "keys"})

_Item = tuple[int, Note]


@attrs.define(eq=False)
class LogWriter:
    """A log that never blocks. ``level`` is the lowest level written."""

    stream: TextIO = attrs.field(factory=lambda: sys.stderr)
    level: str = "info"
    limit_count: int = QUEUE_LIMIT
    context: dict[str, Any] = attrs.field(factory=dict)
    """Fields that every line carries, such as the node's name."""
    dropped: int = attrs.field(default=0, init=False)
    _queue: "queue.SimpleQueue[_Item | None]" = attrs.field(factory=queue.SimpleQueue, init=False)
    _thread: threading.Thread = attrs.field(init=False)
    _threshold: int = attrs.field(init=False)
    _is_journal: bool = attrs.field(init=False)
    _dropped_logged: int = attrs.field(default=0, init=False)
    _has_failed: bool = attrs.field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        self._threshold = LEVELS[self.level]
        self._is_journal = _is_journal(self.stream)
        self._thread = threading.Thread(target=self._work, name="dynacache-log", daemon=True)
        self._thread.start()

    def write(self, note: Note) -> None:
        """Queue a note, or drop it if the queue is full."""
        if LEVELS.get(note.level, 20) < self._threshold:
            return
        if self._queue.qsize() >= self.limit_count:
            self.dropped += 1
            return
        self._queue.put((instant_now().wall_ms, note))

    def close(self) -> None:
        """Flush the queue, waiting at most a second."""
        self._queue.put(None)
        self._thread.join(CLOSE_TIMEOUT_S)

    def _work(self) -> None:
        while (item := self._queue.get()) is not None:
            wall_ms, note = item
            try:
                if self._has_failed:
                    self.stream.write("\n")  # a full disk may have taken half a line
                    self._has_failed = False
                self._log_dropped(wall_ms)
                self._log(wall_ms, note)
            except (OSError, ValueError):
                # The stream is closed or its disk is full, so the error cannot be reported.
                self.dropped += 1
                self._has_failed = True

    def _log_dropped(self, wall_ms: int) -> None:
        dropped = self.dropped
        if dropped > self._dropped_logged:
            lost = dropped - self._dropped_logged
            self._log(wall_ms, Note("log.dropped", {"count": lost}, "warning"))
            self._dropped_logged = dropped

    def _log(self, wall_ms: int, note: Note) -> None:
        level = note.level if note.level in LEVELS else "info"
        fields = {"time_ms": wall_ms, "level": level, **self.context}
        fields.update(sorted(note.fields.items()))
        fields["event"] = note.event
        for name in _KEY_FIELDS & fields.keys():
            fields[name] = _hashed(fields[name])
        priority = _PRIORITIES[level] if self._is_journal else ""
        self.stream.write(priority + json.dumps(fields, default=str) + "\n")
        self.stream.flush()


def _is_journal(stream: TextIO) -> bool:
    """The variable alone proves nothing, because a process whose output was redirected inherits it too."""
    try:
        status = os.fstat(stream.fileno())
    except (AttributeError, OSError, ValueError):  # without a standard error, the stream is None
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


def _hashed(key: object) -> str:
    digest = hashlib.blake2b(repr(key).encode(), digest_size=8).hexdigest()
    return f"hash:{digest}"
