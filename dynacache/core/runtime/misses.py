"""The most recent misses of a node and what each replica answered, for ``dynacache explain``.

Misses are frequent, so recording one only appends a tuple to ``fresh``. The node counts them at the end of the turn.
"""

from collections import deque
from itertools import chain
from typing import Any, Final

import attrs

from dynacache.types import Level, MissReason, NodeId

MISSES_LIMIT: Final = 2_048
"""How many misses a node remembers."""

MISSED_IN_TRANSACTION: Final = "had no value in a transaction"
"""The coordinator's answer, as ``explain`` shows it."""

Miss = tuple[bytes, int, int, int, NodeId, "NodeId | dict[NodeId, str]"]
"""(key, hybrid milliseconds, level, reason, this node, the one other node that had nothing or the answers by node)."""


@attrs.define(eq=False)
class MissHistory:
    """The latest misses of one node. The hot path appends to ``fresh`` itself."""

    fresh: Final[list[Miss]] = attrs.field(factory=list)
    latest: deque[Miss] = attrs.field(factory=lambda: deque(maxlen=MISSES_LIMIT))

    def settle(self) -> list[Miss]:
        """Move this turn's misses into the history and return them."""
        fresh = self.fresh.copy()
        self.fresh.clear()
        self.latest.extend(fresh)
        return fresh

    def last(self, key: bytes) -> dict[str, Any] | None:
        """Return the time, level, reason and answers of a key's latest miss, or None."""
        for missed_key, at_ms, level, reason, own, answers in chain(reversed(self.fresh), reversed(self.latest)):
            if missed_key == key:
                by_node = answers if isinstance(answers, dict) else {own: "absent", answers: "absent"}
                return {
                    "at_ms": at_ms,
                    "level": Level(level).name.lower(),
                    "reason": MissReason(reason).name.lower(),
                    "answers": by_node,
                }
        return None
