"""Counts the exceptions that no input should cause, and logs a bounded number of them."""

import math
from typing import Final

import attrs

INTERVAL_S: Final = 10.0
LOCATIONS_LIMIT: Final = 10
"""In each interval, the first exception from each of this many code locations is logged."""


@attrs.define(eq=False)
class BugLog:
    """The bugs of one process. Its node and its sockets share it."""

    count: int = 0
    _locations: set[str] = attrs.field(factory=set)
    _until_s: float = -math.inf
    _suppressed: int = 0

    def add(self, error: Exception, now_s: float) -> dict[str, object]:
        """Count a bug, and return the fields of its log event, or nothing if that would flood the log."""
        self.count += 1
        if now_s >= self._until_s:
            self._locations.clear()
            self._until_s = now_s + INTERVAL_S
        while isinstance(error, ExceptionGroup):
            error = error.exceptions[0]
        location = location_of(error)
        if location in self._locations or len(self._locations) >= LOCATIONS_LIMIT:
            self._suppressed += 1
            return {}
        self._locations.add(location)
        fields: dict[str, object] = {"error": f"{error!r:.200}", "at": location}
        if self._suppressed:
            fields["suppressed"] = self._suppressed
            self._suppressed = 0
        return fields


def location_of(error: Exception) -> str:
    """Return the files and lines of an exception's traceback, outermost first."""
    frames = []
    entry = error.__traceback__
    while entry is not None:
        file_name = entry.tb_frame.f_code.co_filename.rpartition("/")[2]
        frames.append(f"{file_name}:{entry.tb_lineno}")
        entry = entry.tb_next
    return " ".join(frames)
