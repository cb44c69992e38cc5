"""The queue of claims to gossip, least sent and newest first.

Each node sends a rumor a bounded number of times (SWIM section 4.1), piggybacked or in a gossip round. Rumors are
grouped by send count, so filling a packet takes time proportional to what is taken.

There is at most one rumor per node, and a newer claim restarts the count. The one about this node goes first. At
`limit`, the most sent and oldest rumor is dropped.
"""

from __future__ import annotations

import math
from typing import Final

import attrs

_MISFITS_LIMIT: Final = 8
"""How many rumors that do not fit are skipped before the search stops."""

_SMALLEST_BYTES: Final = 24
"""No encoded claim is smaller than this."""


def sends_limit(members: int, minimum: int, factor: int) -> int:
    """Return how often each node sends a rumor in a cluster of this size."""
    return max(minimum, factor * math.ceil(math.log10(members + 1)))


@attrs.define
class RumorQueue:
    """Encoded claims by node id, each with the number of times it was sent."""

    _own_id: str
    _limit: int
    dropped: int = 0
    _levels: list[dict[str, bytes]] = attrs.field(factory=lambda: [{}])
    _level_of: dict[str, int] = attrs.field(factory=dict)

    def __len__(self) -> int:
        return len(self._level_of)

    def __contains__(self, node_id: str) -> bool:
        return node_id in self._level_of

    @property
    def is_waiting(self) -> bool:
        """Whether any rumor is queued."""
        return bool(self._level_of)

    def add(self, node_id: str, encoded: bytes, *, sent: int = 0) -> None:
        """Queue a claim about `node_id`, replacing any older one, as if it had been sent `sent` times."""
        assert sent >= 0
        self.discard(node_id)
        if len(self._level_of) >= self._limit:
            self._drop_one()
        self._put(node_id, encoded, sent)

    def discard(self, node_id: str) -> None:
        """Stop spreading anything about `node_id`."""
        level = self._level_of.pop(node_id, None)
        if level is not None:
            del self._levels[level][node_id]

    def take(self, room_bytes: int, sends: int, count_limit: int) -> list[bytes]:
        """Return up to `count_limit` claims that fit into `room_bytes`, and count them as sent.

        A rumor is dropped once it has been sent `sends` times.
        """
        if not self._level_of:
            return []
        chosen = self._choose(room_bytes, sends, count_limit)
        self._advance(chosen, sends)
        return [encoded for _, _, encoded in chosen]

    def _choose(self, room_bytes: int, sends: int, count_limit: int) -> list[tuple[int, str, bytes]]:
        chosen: list[tuple[int, str, bytes]] = []
        misfits = 0
        own_id = self._own_id
        own_level = self._level_of.get(own_id)
        if own_level is not None and own_level < sends and count_limit > 0:
            encoded = self._levels[own_level][own_id]
            if len(encoded) <= room_bytes:
                chosen.append((own_level, own_id, encoded))
                room_bytes -= len(encoded)
        for level, rumors in enumerate(self._levels[:sends]):
            if not rumors:
                continue
            for node_id, encoded in reversed(rumors.items()):
                if room_bytes < _SMALLEST_BYTES or len(chosen) >= count_limit or misfits >= _MISFITS_LIMIT:
                    return chosen
                size = len(encoded)
                if size > room_bytes:
                    misfits += node_id != own_id
                elif node_id != own_id:
                    chosen.append((level, node_id, encoded))
                    room_bytes -= size
        return chosen

    def _advance(self, chosen: list[tuple[int, str, bytes]], sends: int) -> None:
        """Count one more send of each, keeping their order."""
        levels = self._levels
        level_of = self._level_of
        for level, node_id, encoded in reversed(chosen):
            del levels[level][node_id]
            following = level + 1
            if following >= sends:
                del level_of[node_id]
                continue
            if following == len(levels):
                levels.append({})
            levels[following][node_id] = encoded
            level_of[node_id] = following

    def _put(self, node_id: str, encoded: bytes, level: int) -> None:
        while len(self._levels) <= level:
            self._levels.append({})
        self._levels[level][node_id] = encoded
        self._level_of[node_id] = level

    def _drop_one(self) -> None:
        for rumors in reversed(self._levels):
            if rumors:
                self.discard(next(iter(rumors)))
                self.dropped += 1
                return
