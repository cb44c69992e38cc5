"""SWIM's suspicion timeouts: how long a member stays SUSPECT before it is declared DEAD.

The timeout shrinks logarithmically with independent confirmations, so one slow accuser leaves the suspect time to
refute (Lifeguard, section 3.2). Deadlines are in a heap with lazy deletion, which is rebuilt when mostly stale.

Gossip can miss a node with a refutation. Every suspicion therefore has a *last call* at least one probe period before
it expires, at which the suspect and some others are asked again.

``evidence.py`` starts the suspicions and acts on those that expire.
"""

from __future__ import annotations

import heapq
import math
from typing import Final

import attrs

from dynacache.config.membership import MembershipConfig

_HEAP_SLACK: Final = 64


def timeout_s(confirmations: int, needed: int, minimum_s: float, maximum_s: float) -> float:
    """Return how long a suspicion lasts after this many of the `needed` confirmations."""
    if needed < 1:
        return minimum_s
    shrunk = math.log(confirmations + 1.0) / math.log(needed + 1.0)
    return max(minimum_s, maximum_s - (maximum_s - minimum_s) * shrunk)


@attrs.define
class Suspicion:
    """One running suspicion. `accusers` are in arrival order."""

    started_at_s: float
    needed: int
    minimum_s: float
    maximum_s: float
    accusers: dict[str, None]
    called_at_s: float | None = None
    """When the last call was made, or None."""
    due_s: float = math.inf
    """The cached time of the last call or the expiry, whichever is next."""

    def deadline_s(self) -> float:
        """Return when the suspect is declared DEAD."""
        confirmations = len(self.accusers) - 1
        return self.started_at_s + timeout_s(confirmations, self.needed, self.minimum_s, self.maximum_s)


@attrs.define
class SuspicionTable:
    """All running suspicions by node id, with their deadlines in order."""

    _config: MembershipConfig
    _by_id: dict[str, Suspicion] = attrs.field(factory=dict)
    _heap: list[tuple[float, str]] = attrs.field(factory=list)

    def __len__(self) -> int:
        return len(self._by_id)

    def __contains__(self, node_id: str) -> bool:
        return node_id in self._by_id

    def start(self, node_id: str, source: str, now_s: float, members: int) -> None:
        """Start or replace a suspicion reported by `source`, in a cluster of `members` live nodes."""
        config = self._config
        minimum_s = config.suspicion_minimum_factor * max(1.0, math.log10(max(members, 1))) * config.probe_period_s
        needed = config.suspicion_confirmations if members - 2 >= config.suspicion_confirmations else 0
        self._by_id[node_id] = Suspicion(
            now_s, needed, minimum_s, minimum_s * config.suspicion_maximum_factor, {source: None}
        )
        self._push(node_id)

    def confirm(self, node_id: str, source: str) -> bool:
        """Add an accuser. Return whether it shortened the timeout, and so is worth gossiping."""
        suspicion = self._by_id.get(node_id)
        if suspicion is None or source in suspicion.accusers or len(suspicion.accusers) > suspicion.needed:
            return False
        suspicion.accusers[source] = None
        self._push(node_id)
        return True

    def has_accused(self, node_id: str, source: str) -> bool:
        """Return whether `source` is an accuser in a running suspicion."""
        suspicion = self._by_id.get(node_id)
        return suspicion is not None and source in suspicion.accusers

    def cancel(self, node_id: str) -> None:
        self._by_id.pop(node_id, None)

    def source_of(self, node_id: str, preferred: str) -> str | None:
        """Return `preferred` if it is an accuser, otherwise the first accuser, or None without a suspicion."""
        suspicion = self._by_id.get(node_id)
        if suspicion is None:
            return None
        return preferred if preferred in suspicion.accusers else next(iter(suspicion.accusers))

    def due(self, now_s: float) -> tuple[list[str], list[str]]:
        """Return the members due for a last call, and remove and return those whose suspicion has expired."""
        called: list[str] = []
        expired: list[str] = []
        while self.next_deadline_s() <= now_s:
            node_id = heapq.heappop(self._heap)[1]
            suspicion = self._by_id[node_id]
            if suspicion.called_at_s is None:
                suspicion.called_at_s = now_s
                self._push(node_id)
                called.append(node_id)
            else:
                del self._by_id[node_id]
                expired.append(node_id)
        return called, expired

    def next_deadline_s(self) -> float:
        """Return the time of the next last call or expiry, or infinity."""
        heap = self._heap
        while heap:
            deadline_s, node_id = heap[0]
            suspicion = self._by_id.get(node_id)
            if suspicion is not None and suspicion.due_s == deadline_s:
                return deadline_s
            heapq.heappop(heap)
        return math.inf

    def _push(self, node_id: str) -> None:
        if len(self._heap) > 4 * len(self._by_id) + _HEAP_SLACK:
            self._heap = [(suspicion.due_s, key) for key, suspicion in self._by_id.items() if key != node_id]
            heapq.heapify(self._heap)
        suspicion = self._by_id[node_id]
        notice_s = self._config.probe_period_s
        if suspicion.called_at_s is None:
            suspicion.due_s = suspicion.deadline_s() - notice_s
        else:
            suspicion.due_s = max(suspicion.deadline_s(), suspicion.called_at_s + notice_s)
        heapq.heappush(self._heap, (suspicion.due_s, node_id))
