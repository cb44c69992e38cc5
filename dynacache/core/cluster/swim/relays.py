"""Indirect probes that this node relays for others.

A relay pings the target under its own sequence number and forwards the ACK. After 80 % of a probe timeout without one
it sends a NACK, which shows the requester that it is healthy (Lifeguard, section 3.1). The entry stays for a whole
probe period, since a late ACK is still useful. Above `relay_limit` per period, a request gets a NACK at once.
"""

from __future__ import annotations

import heapq
import math
from typing import Final

import attrs

from dynacache.config.membership import MembershipConfig
from dynacache.core.cluster.swim.state import Address

_NACK_SHARE: Final = 0.8


@attrs.frozen
class Relay:
    """One relayed probe."""

    requester: Address
    requester_sequence: int
    target_id: str


@attrs.define
class RelayTable:
    """Relayed probes in progress, by our own sequence number."""

    _config: MembershipConfig
    _relays: dict[int, Relay] = attrs.field(factory=dict)
    _deadlines: list[tuple[float, int, bool]] = attrs.field(factory=list)

    def __len__(self) -> int:
        return len(self._relays)

    @property
    def is_full(self) -> bool:
        """Whether further requests are refused."""
        return len(self._deadlines) >= 2 * self._config.relay_limit

    def add(self, sequence: int, relay: Relay, now_s: float) -> None:
        """Record that our ping `sequence` is a relayed probe."""
        assert not self.is_full
        self._relays[sequence] = relay
        heapq.heappush(self._deadlines, (now_s + _NACK_SHARE * self._config.probe_timeout_s, sequence, False))
        heapq.heappush(self._deadlines, (now_s + self._config.probe_period_s, sequence, True))

    def answered(self, sequence: int, sender_id: str) -> Relay | None:
        """Remove and return the relay that this ACK completes, if any."""
        relay = self._relays.get(sequence)
        if relay is None or relay.target_id != sender_id:
            return None
        return self._relays.pop(sequence)

    def due(self, now_s: float) -> list[Relay]:
        """Return the relays that are due for a NACK, and drop expired ones."""
        late: list[Relay] = []
        while self._deadlines and self._deadlines[0][0] <= now_s:
            _, sequence, is_end = heapq.heappop(self._deadlines)
            if is_end:
                self._relays.pop(sequence, None)
            elif sequence in self._relays:
                late.append(self._relays[sequence])
        return late

    def next_deadline_s(self) -> float:
        """Return when `due` has work, or infinity."""
        return self._deadlines[0][0] if self._deadlines else math.inf
