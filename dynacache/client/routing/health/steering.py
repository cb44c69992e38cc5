"""Steers calls around a first owner that its peers report as slow, without losing read-your-writes.

Plain sets and deletes go to the second owner. Reads go there at level ``quorum``, which overlaps the quorum of every
acknowledged write. Writes that depend on the current value stay, because one node must decide them.

A write at level ``one`` may be on the first owner alone, so the client's later calls on that key stay there too. So do
all calls in a namespace with its own default levels.
"""

from typing import Any, Final

import attrs

from dynacache.client.calls import Call
from dynacache.client.options import LEVEL_DEFAULT
from dynacache.common.namespaces.names import is_in_named_namespace, prefix_of
from dynacache.common.wire.messages import DELETE, FLAG_PRECAUTION, GET, GET_HITS, SET
from dynacache.common.wire.requests import LEVEL_AT, add_flag, field_of, only_reads
from dynacache.types import Level

PINS_LIMIT: Final = 4_096
"""The most keys that stay at a slow owner. The oldest, whose write has had the most time to replicate, is dropped."""
_LEVELS_OF_ONE: Final = (LEVEL_DEFAULT, int(Level.ONE))
"""If a namespace's default level is higher, any owner coordinates the read at that level."""


def is_read_at_one(message: list[Any]) -> bool:
    """Return whether a request is a read that one owner may answer alone."""
    kind = message[0]
    if kind != GET and kind != GET_HITS and not only_reads(message):
        return False
    at = LEVEL_AT[kind]
    return len(message) <= at or message[at] in _LEVELS_OF_ONE


@attrs.define(eq=False)
class Steering:
    """Decides which calls another owner serves as well as the first."""

    _own_levels: frozenset[bytes] | None = None
    """The key prefixes of the namespaces whose default levels are not ``one`` and ``quorum``. None if unknown."""
    _pins: dict[bytes, None] = attrs.field(factory=dict)

    def learn(self, own_levels: object) -> None:
        """Take the namespaces with their own default levels from a pushed topology."""
        if isinstance(own_levels, list | tuple):
            self._own_levels = frozenset(each for each in own_levels if isinstance(each, bytes))
        else:
            self._own_levels = None

    def note(self, key: bytes, call: Call[object]) -> None:
        """Pin a key of a slow owner if a call writes it at level ``one``."""
        if call.changes and _level_of(call) == Level.ONE:
            self._pins.pop(key, None)
            self._pins[key] = None
            if len(self._pins) > PINS_LIMIT:
                del self._pins[next(iter(self._pins))]

    def divert(self, key: bytes, call: Call[object]) -> bool:
        """Prepare a call for an owner other than the first. Return False, with no change, if it must stay."""
        level = _level_of(call)
        if key in self._pins or level > Level.STRICT_QUORUM or not self._has_usual_levels(key):
            return False
        if not only_reads(call.message):
            return call.repeatable and call.message[0] in (SET, DELETE)
        if level < Level.QUORUM:
            call.put("level", Level.QUORUM.value)
            call.may_lower_level = True
            add_flag(call.message, FLAG_PRECAUTION)
        return True

    def _has_usual_levels(self, key: bytes) -> bool:
        has_namespace = is_in_named_namespace(key)
        return self._own_levels is not None and (prefix_of(key) if has_namespace else b"") not in self._own_levels


def _level_of(call: Call[object]) -> int:
    """Return the level that a call names, or 0 for the default."""
    return (field_of(call.message, "level") or 0) if call.message[0] in LEVEL_AT else 0
