"""Agreement on one bootstrap record among N processes that remember nothing across restarts.

Each candidate collects the others. The lowest N node ids, each with its latest incarnation, form its *round*. Knowledge
only grows, so rounds only advance. In each round::

promise   I take part in no earlier round; the latest lock that I know of is L      (all N must promise)
    lock      all N promised: the founders are those of the latest lock reported,
              or, if there was none, the members of this round                          (all N must lock)
    decided   all N locked one round: its founders are final

Two decisions never differ, provided that some process holding the decision or its lock is always alive. This is
single-decree Paxos (Lamport, "Paxos Made Simple") with incarnations as ballots and all N as the only quorum. A
restarted member raises the round. The new promises report the old lock, so the old founders are kept and the new
process joins as a restarted founder. No process promises before all its known candidates have answered, so a lock held
by any of them is reported.

One phase is not enough: the first to see N signatures could serve clients and crash before the others saw them, and
they would found a second cluster with its next process. ``tests/core/cluster/bootstrap/test_core.py`` plants this bug.
"""

from collections.abc import Iterable

import attrs

from dynacache.common.features import OLDEST_VERSION
from dynacache.common.placement.checks import U64_MAX
from dynacache.core.cluster.bootstrap.messages import MAX_CANDIDATES, Lock, Numbers, Promise, Standing
from dynacache.core.placement.bootstrap_record import Candidate, Incarnations
from dynacache.types import NodeId

MAX_RENUMBERINGS = 3
"""How often a process raises its incarnation because its name is known with an equal or higher one.

A clock step explains one conflict. More mean that another process uses the name.
"""


def is_later(one: Incarnations, other: Incarnations) -> bool:
    """Return whether a round comes after another: lower node ids first, then higher incarnations."""
    ids = tuple(node_id for node_id, _ in one)
    other_ids = tuple(node_id for node_id, _ in other)
    return ids < other_ids if ids != other_ids else one > other


def _latest(locks: Iterable[Lock | None]) -> Lock | None:
    latest: Lock | None = None
    for lock in locks:
        if lock is not None and (latest is None or is_later(lock.round, latest.round)):
            latest = lock
    return latest


@attrs.define
class Founding:
    """One candidate's part in the agreement."""

    me: Candidate
    numbers: Numbers
    supported_version: int = OLDEST_VERSION
    decided: tuple[Candidate, ...] | None = None
    name_taken_by: Candidate | None = None
    """Another process with this node id. This one must exit."""
    steps: int = 0
    """Counts the changes that the others must hear of: promises, locks and new incarnations."""
    _known: dict[NodeId, Candidate] = attrs.field(factory=dict)
    _answered: dict[NodeId, int] = attrs.field(factory=dict)  # incarnation that answered and knows of us
    _promises: dict[NodeId, Promise] = attrs.field(factory=dict)
    _locks: dict[NodeId, Lock] = attrs.field(factory=dict)
    _versions: dict[NodeId, int] = attrs.field(factory=dict)
    _latest_lock: Lock | None = None
    _renumberings: int = 0

    def __attrs_post_init__(self) -> None:
        self._known[self.me.node_id] = self.me
        self._versions[self.me.node_id] = self.supported_version

    @property
    def common_version(self) -> int:
        """The highest protocol version of all the decided founders. Each has sent its own with its lock."""
        assert self.decided is not None
        return min(self._versions.get(founder.node_id, OLDEST_VERSION) for founder in self.decided)

    @property
    def candidates(self) -> tuple[Candidate, ...]:
        """All known candidates, including this one, sorted by node id."""
        return tuple(self._known[node_id] for node_id in sorted(self._known))

    @property
    def others(self) -> list[Candidate]:
        """The other candidates, starting after this one, so that not all call the same one first."""
        ids = sorted(self._known)
        own = ids.index(self.me.node_id)
        return [self._known[node_id] for node_id in ids[own + 1 :] + ids[:own]]

    @property
    def round(self) -> Incarnations | None:
        """The current round, or None while too few candidates are known."""
        if len(self._known) < self.numbers.founders:
            return None
        lowest = sorted(self._known)[: self.numbers.founders]
        return tuple((node_id, self._known[node_id].incarnation) for node_id in lowest)

    @property
    def unheard(self) -> list[Candidate]:
        """Candidates that have not answered, or did not know of this one when they did."""
        others = (candidate for candidate in self.candidates if candidate.node_id != self.me.node_id)
        return [other for other in others if self._answered.get(other.node_id) != other.incarnation]

    @property
    def unpromised(self) -> list[NodeId]:
        """Members of the current round whose promise is missing."""
        round_ = self.round
        return [node_id for node_id, _ in round_ or () if not self._has_promised(node_id, round_)]

    @property
    def awaited(self) -> list[Candidate]:
        """Candidates whose answer, promise or lock the next step needs."""
        lock = self._locks.get(self.me.node_id)
        if lock is not None and lock.round == self.round:
            return [self._known[node_id] for node_id, _ in lock.round if not self._has_locked(node_id, lock.round)]
        return self.unheard or [self._known[node_id] for node_id in self.unpromised]

    def heard(self, node_id: NodeId) -> Candidate | None:
        """Return a candidate, unless it is unknown or ``unheard``."""
        known = self._known.get(node_id)
        return known if known is not None and self._answered.get(node_id) == known.incarnation else None

    def standing(self) -> Standing:
        """Return this candidate's whole state."""
        own = self.me.node_id
        promise = self._promises.get(own)
        return Standing(own, self.numbers, self.candidates, promise, self._locks.get(own), self.supported_version)

    def absorb(self, standing: Standing) -> None:
        """Merge a candidate's state. Messages may be reordered or repeated, and may be our own."""
        for candidate in standing.candidates:
            self._learn(candidate)
        reported = standing.promise.reported if standing.promise else None
        self._latest_lock = _latest((self._latest_lock, standing.lock, reported))
        sender = next((item for item in standing.candidates if item.node_id == standing.node_id), None)
        if sender is None or sender.node_id == self.me.node_id or sender != self._known.get(sender.node_id):
            return
        self._versions[sender.node_id] = standing.supported_version
        if self.me in standing.candidates:
            self._answered[sender.node_id] = sender.incarnation
        if standing.promise is not None and (sender.node_id, sender.incarnation) in standing.promise.round:
            self._promises[sender.node_id] = standing.promise
        if standing.lock is not None and (sender.node_id, sender.incarnation) in standing.lock.round:
            self._locks[sender.node_id] = standing.lock

    def advance(self, may_promise: bool) -> None:
        """Promise, lock and decide as far as possible. ``may_promise`` means that all seeds have answered."""
        round_ = self.round
        me = (self.me.node_id, self.me.incarnation)
        if round_ is not None and me in round_ and self.decided is None:
            if may_promise and not self.unheard and not self._has_promised(self.me.node_id, round_):
                self._promises[self.me.node_id] = Promise(round_, self._latest_lock)
                self.steps += 1
            if not self._has_locked(self.me.node_id, round_) and not self.unpromised:
                self._latest_lock = self._locks[self.me.node_id] = self._lock_of(round_)
                self.steps += 1
        self._decide()

    def _lock_of(self, round_: Incarnations) -> Lock:
        reported = _latest(self._promises[node_id].reported for node_id, _ in round_)
        if reported is not None:
            return Lock(round_, reported.value)
        return Lock(round_, tuple(self._known[node_id] for node_id, _ in round_))

    def _decide(self) -> None:
        latest = self._latest_lock
        if latest is not None and all(self._has_locked(node_id, latest.round) for node_id, _ in latest.round):
            self.decided = latest.value

    def _has_promised(self, node_id: NodeId, round_: Incarnations | None) -> bool:
        promise = self._promises.get(node_id)
        return promise is not None and promise.round == round_

    def _has_locked(self, node_id: NodeId, round_: Incarnations) -> bool:
        lock = self._locks.get(node_id)
        return lock is not None and lock.round == round_

    def _learn(self, candidate: Candidate) -> None:
        known = self._known.get(candidate.node_id)
        if known is not None and (candidate == known or candidate < known):
            return
        if candidate.node_id == self.me.node_id:
            self._renumber(candidate)
            return
        self._known[candidate.node_id] = candidate
        if len(self._known) > MAX_CANDIDATES:
            # Rounds are made of the lowest ids, so the highest are the ones to forget.
            highest = max(node_id for node_id in self._known if node_id != self.me.node_id)
            del self._known[highest]
            self._versions.pop(highest, None)

    def _renumber(self, rival: Candidate) -> None:
        """Take an incarnation above the rival's, as a process started later would have."""
        if self._renumberings == MAX_RENUMBERINGS or rival.incarnation == U64_MAX:
            self.name_taken_by = rival
            return
        self._renumberings += 1
        self.steps += 1
        self.me = attrs.evolve(self.me, incarnation=rival.incarnation + 1)
        self._known[self.me.node_id] = self.me
        self._answered.clear()
