"""Decides whether this machine's wall clock can be trusted, by comparing it with its peers' and the monotonic clock.

A few peers are asked for their time each second, over the stream connection because skewed datagrams are dropped. An
answer is accurate to half its round trip, and the fastest recent one counts (the clock filter of RFC 5905, section
10). The clock is ``UNSAFE`` while most connected peers certainly differ by more than the allowed skew. In a pair,
both stop, since neither can know which is wrong. A peer here is another machine, however many workers it has.

Samples are stored against the monotonic clock, so a jump of the wall clock is noticed before it dates anything. A
jump discards all samples, as the machines may have been suspended together. The clock is then ``UNSURE`` until most
peers have answered or each has had a second to do so. Then those that have answered decide. Meanwhile the requests
are repeated quickly, so that a peer whose connection was down for a moment is heard too.

If no peer answers, a jump is accepted. After a jump back, time continues from where it was (``lead_ms``), so that
values do not outlive their TTL. A jump forward takes effect but is remembered (``doubtful``). In both cases the
first peer that contradicts the clock makes it ``UNSURE`` again.
"""

import enum
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import attrs

from dynacache.core.runtime.machines import MachineId
from dynacache.types import Instant

ROUND_S: Final = 1.0
"""The interval between two rounds of clock requests."""

PEERS_PER_ROUND: Final = 8
"""The most peers asked in one round."""

CALM_PEERS_PER_ROUND: Final = 1
"""Peers asked in one round while all clocks are known to agree."""

SAMPLES_LIMIT: Final = 4
"""The samples kept per peer."""

_ROUNDING_MS: Final = 2
"""Both clocks are read in whole milliseconds."""
_SAMPLE_MAX_AGE_S: Final = 60.0
_ROUND_TRIP_LIMIT_S: Final = 2.0
_UNSURE_LIMIT_S: Final = 1.0
_UNSURE_ROUND_S: Final = 0.1


class Trust(enum.Enum):
    """The verdict on this machine's clock."""

    SAFE = "safe"
    UNSURE = "unsure"
    UNSAFE = "unsafe"


class Difference(NamedTuple):
    """How far a peer's clock is ahead of this node's, accurate to ``error_ms``."""

    ahead_ms: float
    error_ms: float


class _Request(NamedTuple):
    machine: MachineId
    sent_s: float


@attrs.frozen
class _Sample:
    """The peer's wall clock minus our monotonic clock, accurate to ``error_ms``."""

    base_ms: float
    error_ms: float
    at_s: float

    def contradicts(self, other: "_Sample") -> bool:
        """Return whether the peer's clock must have been set between two samples."""
        return abs(self.base_ms - other.base_ms) > self.error_ms + other.error_ms + 1


@attrs.define(eq=False)
class ClockWatch:
    """Checks one machine's clock. ``offset_ms`` is its wall clock minus its monotonic clock."""

    max_skew_ms: int
    offset_ms: float
    trust: Trust = Trust.SAFE
    next_round_s: float = 0.0
    lead_ms: float = 0.0
    """How far this node's time is ahead of its wall clock, after an unconfirmed jump back."""
    doubtful: bool = False
    """No peer has answered since a jump forward was accepted, or since an unconfirmed clock was set back."""
    on_sample: Callable[[float], None] | None = None
    """Called with the monotonic time of each accepted answer."""
    _is_confirmed: bool = False
    """Peers have agreed with the clock at some time."""
    _moved_ms: float = 0.0
    """By how much the wall clock has moved since it became ``UNSURE``."""
    _samples: dict[MachineId, deque[_Sample]] = attrs.field(factory=dict)
    _latest: dict[MachineId, _Sample] = attrs.field(factory=dict)
    """Each peer's best recent sample. Unlike ``_samples``, it is kept while the peer is unreachable."""
    _requests: dict[int, _Request] = attrs.field(factory=dict)
    """The unanswered requests, by sequence number."""
    _sequence: int = 0
    _next_peer: int = 0
    _unsure_until_s: float = 0.0
    _awaited: set[MachineId] = attrs.field(factory=set)
    """The peers that have been asked since the clock became ``UNSURE``."""

    @classmethod
    def starting(cls, max_skew_ms: int, now: Instant) -> "ClockWatch":
        """Return a watch that trusts the clock until it learns otherwise."""
        return cls(max_skew_ms, now.wall_ms - now.monotonic_s * 1000)

    def detect_jump(self, now: Instant) -> bool:
        """Record the wall clock, and return whether it jumped by more than the allowed skew."""
        before = self.offset_ms
        self.offset_ms = now.wall_ms - now.monotonic_s * 1000
        if abs(self.offset_ms - before) <= self.max_skew_ms:
            return False
        self._moved_ms += self.offset_ms - before
        if self.offset_ms < before and not self._is_confirmed:
            self.doubtful = True
        self._samples.clear()
        self._latest.clear()
        self._requests.clear()
        self._doubt(now)
        return True

    def _doubt(self, now: Instant) -> None:
        """Stop trusting the clock, and ask the peers at once."""
        self.next_round_s = now.monotonic_s
        self._unsure_until_s = now.monotonic_s + _UNSURE_LIMIT_S
        self._awaited.clear()
        if self.trust is Trust.SAFE:
            self.trust = Trust.UNSURE

    def due_requests(self, now: Instant, linked: Sequence[MachineId]) -> list[tuple[MachineId, int]]:
        """Return the peers to ask now, each with the number that its answer must carry."""
        if now.monotonic_s < self.next_round_s:
            return []
        is_unsure = self.trust is Trust.UNSURE
        self.next_round_s = now.monotonic_s + (_UNSURE_ROUND_S if is_unsure else ROUND_S)
        too_old_s = now.monotonic_s - _ROUND_TRIP_LIMIT_S
        self._requests = {number: request for number, request in self._requests.items() if request.sent_s > too_old_s}
        limit = CALM_PEERS_PER_ROUND if self._all_agree(now, linked) else PEERS_PER_ROUND
        count = min(len(linked), limit)
        chosen = [linked[(self._next_peer + step) % len(linked)] for step in range(count)]
        self._next_peer += len(chosen)
        if is_unsure and not self._awaited.issuperset(chosen):
            self._awaited.update(chosen)
            self._unsure_until_s = now.monotonic_s + _UNSURE_LIMIT_S
        requests = []
        for machine in chosen:
            self._sequence += 1
            self._requests[self._sequence] = _Request(machine, now.monotonic_s)
            requests.append((machine, self._sequence))
        return requests

    def answered(self, machine: MachineId, sequence: int, wall_ms: int, now: Instant) -> None:
        """Record a peer's time. An unsolicited or late answer is ignored."""
        request = self._requests.pop(sequence, None)
        if request is None or request.machine != machine:
            return
        round_trip_s = now.monotonic_s - request.sent_s
        if round_trip_s > _ROUND_TRIP_LIMIT_S:
            return
        middle_s = (request.sent_s + now.monotonic_s) / 2
        sample = _Sample(base_ms=wall_ms - middle_s * 1000, error_ms=round_trip_s * 1000 / 2, at_s=now.monotonic_s)
        self._add_sample(machine, sample)
        trusts_unconfirmed_jump = self.trust is Trust.SAFE and (self.doubtful or self.lead_ms > 0)
        if trusts_unconfirmed_jump and self._is_skewed(self._difference(sample)):
            self._doubt(now)

    def _add_sample(self, machine: MachineId, sample: _Sample) -> None:
        samples = self._samples.setdefault(machine, deque(maxlen=SAMPLES_LIMIT))
        if any(earlier.contradicts(sample) for earlier in samples):
            samples.clear()
        samples.append(sample)
        if self.on_sample is not None:
            self.on_sample(sample.at_s)
        self._latest[machine] = _most_accurate(samples)

    def assess(self, now: Instant, linked: Sequence[MachineId]) -> Trust:
        """Update and return the verdict. ``linked`` are the connected peers.

        Until a jump is decided, an answer counts even if its peer has gone since.
        """
        peers = linked
        has_waited = False
        if self.trust is Trust.UNSURE:
            peers = list(dict.fromkeys([*linked, *self._samples]))
            has_waited = not peers or now.monotonic_s >= self._unsure_until_s
        differences = self.differences_ms(now, peers)
        most_answered = 2 * len(differences) > len(peers)
        voter_count = len(differences) if has_waited else len(peers)
        if 2 * len(self.skewed(differences)) > voter_count:
            self.trust = Trust.UNSAFE
        elif most_answered:
            self.trust = Trust.SAFE
            self._is_confirmed = True
        elif has_waited:
            self.trust = Trust.SAFE
        self._apply_jump(alone=not differences)
        if self.trust is not Trust.UNSURE:
            self._samples = {machine: kept for machine, kept in self._samples.items() if machine in linked}
        return self.trust

    def _apply_jump(self, *, alone: bool) -> None:
        """Apply an accepted jump to this node's own time."""
        if not alone:
            self.lead_ms = 0.0
        elif self.trust is Trust.SAFE:
            self.lead_ms = max(0.0, self.lead_ms - self._moved_ms)
            if self._moved_ms > 0:
                self.doubtful = True
        if self.trust is not Trust.UNSURE:
            self._moved_ms = 0.0

    def differences_ms(self, now: Instant, linked: Sequence[MachineId]) -> dict[MachineId, Difference]:
        """Return by how much each peer's clock is ahead of ours, and within what error."""
        oldest_s = now.monotonic_s - _SAMPLE_MAX_AGE_S
        found = {}
        for machine in linked:
            samples = self._samples.get(machine)
            if samples is None:
                continue
            best = self._latest[machine]
            if best.at_s >= oldest_s:
                found[machine] = self._difference(best)
            elif fresh := [sample for sample in samples if sample.at_s >= oldest_s]:
                found[machine] = self._difference(_most_accurate(fresh))
        return found

    def offset_bounds_ms(self, machine: MachineId) -> tuple[float, float]:
        """Return the least and the most that a member's clock is ahead of ours, by the last measurement.

        A clock that this process has never measured is taken to agree with ours.
        """
        sample = self._latest.get(machine)
        difference = Difference(0.0, 0.0) if sample is None else self._difference(sample)
        least_ms = self._clamp_to_skew(difference.ahead_ms - difference.error_ms)
        most_ms = self._clamp_to_skew(difference.ahead_ms + difference.error_ms)
        return least_ms - _ROUNDING_MS, most_ms + _ROUNDING_MS

    def _all_agree(self, now: Instant, linked: Sequence[MachineId]) -> bool:
        """Return whether every linked peer's clock is certainly within the allowed skew of ours."""
        differences = self.differences_ms(now, linked).values()
        if len(differences) != len(linked):
            return False
        return all(abs(ahead) + error <= self.max_skew_ms for ahead, error in differences)

    def skewed(self, differences_ms: dict[MachineId, Difference]) -> list[MachineId]:
        """Return the peers that certainly differ by more than the allowed skew."""
        return [machine for machine, difference in differences_ms.items() if self._is_skewed(difference)]

    def agreed_ms(self, now: Instant, linked: Sequence[MachineId]) -> float | None:
        """Return the median of the peers' clocks, or None if none is known."""
        ahead_ms = [difference.ahead_ms for difference in self.differences_ms(now, linked).values()]
        if not ahead_ms:
            return None
        ahead_ms.sort()
        return now.wall_ms + ahead_ms[len(ahead_ms) // 2]

    def _difference(self, sample: _Sample) -> Difference:
        return Difference(sample.base_ms - self.offset_ms, sample.error_ms)

    def _is_skewed(self, difference: Difference) -> bool:
        return abs(difference.ahead_ms) - difference.error_ms > self.max_skew_ms

    def _clamp_to_skew(self, ahead_ms: float) -> float:
        return max(-self.max_skew_ms, min(self.max_skew_ms, ahead_ms))


def _most_accurate(samples: Sequence[_Sample]) -> _Sample:
    return min(samples, key=lambda sample: sample.error_ms)
