"""The general read: asks replicas, merges their answers and decides the result.

``_step`` asks peers until enough ``Answers`` count. ``_evaluate`` then drops what is known to be superseded, and starts
``ReadRepair``. ``_finish`` passes the result to the callback.

An "evicted" answer makes the read ask all owners, and hides older versions. So does a replica that abstains, unless a
majority of the owners confirms the record. A confirmed hit is stored again on the owners that lack it. Once a complete
replica has answered, a stale one contributes only versions too recent to have been deleted and reaped.

Above level ``one`` the reply waits until a write quorum holds the merged version, which makes reads monotonic. If
that fails, ``quorum`` marks the reply as unrepaired and the strict levels return an error.

If too few complete replicas answer, the result at ``quorum`` is *degraded*. A client that has asked for that level gets
it only if a second machine has answered (`ReadOperation.error_for_client`).
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final, Protocol

import attrs

from dynacache.common.versioning.layout import KIND_AT, expiry_of
from dynacache.common.wire import lost_owners
from dynacache.common.wire.messages import FLAG_MAY_MISS, FLAG_NO_PAYLOAD, FLAG_PRECAUTION, FLAG_RECORD
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.coordinator.local.watermarks import absence
from dynacache.core.coordinator.read.answer_forms import Form, form_of
from dynacache.core.coordinator.read.answers import Answers, StaleAnswer
from dynacache.core.coordinator.read.final_expiry import may_miss_extension
from dynacache.core.coordinator.read.flags import (
    FLAG_CREATE,
    FLAG_EXTEND,
    FLAG_IN_USE,
    FLAG_PART,
    FLAG_UPDATE,
    FLAG_WARMING_COUNTS,
)
from dynacache.core.coordinator.read.repair import ReadRepair
from dynacache.core.datatypes.reading import read
from dynacache.core.events import ConnectionId
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.in_flight import InFlight
from dynacache.core.runtime.routes import Route, Target
from dynacache.core.runtime.turn import NO_CLIENT, Turn
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.context import Context, reaches
from dynacache.core.versioning.records.page_diff import from_answer, is_large, sketch
from dynacache.core.versioning.records.ttl_extension import confirmed, marked
from dynacache.errors import DynacacheError, NotEnoughReplicas, Overloaded
from dynacache.types import Level, MissReason, NodeId

RESTARTS_LIMIT: Final = 3
"""How often a read restarts because its owners changed."""

_INCOMPLETE_S: Final = 1.0
"""How long other replicas are preferred to one that has answered "unknown"."""

STRICT_LEVELS: Final = frozenset({Level.STRICT_QUORUM, Level.ALL, Level.STRONG})
"""Levels that count owners only."""


@attrs.define(unsafe_hash=True)
class ReadResult:
    """The outcome of a read: the merged record, or why there is none."""

    record: bytes | None
    reason: MissReason
    unrepaired: bool = False
    """Read repair did not reach a write quorum."""
    degraded: bool = False
    """Fewer complete replicas answered than the consistency level asks for."""
    error: DynacacheError | None = None


ReadCallback = Callable[["ReadOperation", ReadResult], None]
"""Receives the outcome of a read, once."""


class ReadSender(Protocol):
    """Sends read requests to peers (``batch.ReadBatcher``)."""

    def ask(self, target: Target, timeout_ms: int, key: bytes, prefix: bytes | None, item: "ReadOperation") -> None:
        """Ask a peer for a key. ``prefix`` describes the version held here."""


@attrs.define(eq=False)
class ReadOperation:
    """The state of one read."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    in_flight: InFlight
    read_batcher: ReadSender
    connection: ConnectionId
    rid: int
    key: bytes
    partition: int
    route: Route
    level: int
    deadline_s: float
    callback: ReadCallback
    flags: int = 0
    minimum_context: Context | None = None
    began: int = 0
    """The hybrid time before the first answer. ``begin`` sets it."""
    merged: bytes | None = None
    """The merge of the records received so far."""
    invalidated: bytes | None = None
    """The merged record as it was found, if an invalidation marker covers some of it."""
    rejected: bool = False
    """A record was found and dropped, because it may have been superseded."""
    restored: bool = False
    """The record was sent to an owner that may have evicted it."""
    trusted: bool = True
    """The merged record may be used for read repair. False while only stale replicas have answered."""
    asked_all: bool = False
    """The read has been sent to all owners, and waits for them."""
    repairing: bool = False
    """The result is decided, and waits for read repair."""
    done: bool = False
    restarts: int = 0
    outstanding: dict[NodeId, Target] = attrs.field(factory=dict)
    """The peers that were asked and have not answered."""
    on_late_record: Callable[[bytes], None] | None = None
    """``callback`` may set this after a timeout, to get the merged record whenever a further peer has answered."""
    answers: Answers = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self.answers = Answers(self.route.readers)

    def begin(self) -> None:
        """Take the local answer, then ask as many peers as the level needs."""
        self.began = self.turn.clock.last
        self._take(self.cluster.node_id, self.own_answer())
        if self.flags & FLAG_MAY_MISS and (self.answers.absent or self.answers.evicted):
            self._finish()
            return
        if self.flags & FLAG_CREATE and self.answers.watermarks:
            self._ask_all()
        self._step()

    def resume(self, own_answer: object, target: Target) -> None:
        """Continue a fast-path read that has the local answer and has asked ``target``."""
        self._take(self.cluster.node_id, own_answer)
        self.answers.asked[target.node_id] = target
        self.outstanding[target.node_id] = target

    def attempt(self, step: Callable[..., object], *arguments: object) -> None:
        """Take a later step. A bug fails the read, or its request if ``callback`` has been called already."""
        try:
            step(*arguments)
        except Exception as error:
            failure = self.turn.error_for(error)
            if self.done:
                self.turn.fail(self.connection, self.rid, failure)
            else:
                self.done = True
                self.attempt(self.callback, self, ReadResult(None, MissReason.UNKNOWN, error=failure))

    def answered(self, target: Target, answer: object) -> None:
        """Take a peer's answer. It may be relative to the local record (``versioning.records.page_diff``)."""
        if not self._stop_waiting_for(target):
            return
        own = self._own_record()
        if own is not None and form_of(answer) is Form.NEEDS_SKETCH:
            self._ask_for_difference(target, own)
            return
        rebuilt = None if own is None else from_answer(own, answer)
        if rebuilt is None:
            self._take(target.node_id, answer)
        elif self._merge(rebuilt):
            self.answers.records[target.node_id] = rebuilt
        self._step()

    def answered_late(self, target: Target, answer: object) -> None:
        """Take an answer that has arrived after the timeout. It causes no read repair."""
        if self.on_late_record is None:
            return
        is_relative = form_of(answer) in (Form.SAME, Form.NEEDS_SKETCH)
        if not is_relative:
            self._take(target.node_id, answer)
        if self.merged is not None and packed.time_of(self.merged) >= self.answers.newest_evicted():
            self.on_late_record(self.merged)

    def unanswered(self, target: Target) -> None:
        """Ask another peer, because this one will not answer."""
        if self._stop_waiting_for(target):
            self._step()

    def restart(self) -> bool:
        """Start again as a new operation, because answers under two member tables make no quorum.

        Returns False if it is too late or has happened too often.
        """
        if self._is_decided() or self.restarts >= RESTARTS_LIMIT:
            return False
        self.done = True
        ReadOperation(
            turn=self.turn,
            cluster=self.cluster,
            local=self.local,
            in_flight=self.in_flight,
            read_batcher=self.read_batcher,
            connection=self.connection,
            rid=self.rid,
            key=self.key,
            partition=self.partition,
            route=self.cluster.routes.route(self.partition),
            level=self.level,
            deadline_s=self.deadline_s,
            callback=self.callback,
            flags=self.flags,
            minimum_context=self.minimum_context,
            restarts=self.restarts + 1,
        ).begin()
        return True

    def hedge(self) -> None:
        """Ask one more peer while another is slow."""
        if self._is_decided():
            return
        count = self.answers.count()
        found_nothing = self.merged is None and len(self.answers.absent) == count
        is_miss = found_nothing and count >= self.answers.needed(self.level)
        if is_miss and self.flags & FLAG_CREATE:
            self._evaluate()  # the last owner's answer would only have saved a tombstone
        else:
            self._ask(1)

    def expired(self, target: Target) -> None:
        """Give up on one peer, and conclude unless others may still answer."""
        if self._stop_waiting_for(target) and not self.outstanding:
            self._conclude()

    def repaired(self, reached: bool) -> None:
        """Finish after a blocking read repair."""
        if not self.done:
            self._finish(unrepaired=not reached)

    def remaining_ms(self) -> int:
        """Return the time left before the deadline, at most 0 when it has passed."""
        return int((self.deadline_s - self.turn.now_s) * 1000)

    def own_answer(self) -> object:
        """Return the answer of the local replica or hint, in the format of a ``READ_REPLY``. False is "unknown"."""
        local = self.local
        if not self.route.is_owner:
            hinted = local.hints.find(self.key, self.turn.now_ms)
            if hinted is None:
                return False
            if self.level in STRICT_LEVELS or packed.is_partial(hinted):
                return [packed.strip_local(hinted)]  # data that does not count
            return hinted
        record = local.store.get(self.partition, self.key, self.turn.now_ms, self._is_for_client())
        if not self.route.complete:
            return False if record is None else local.incomplete_answer(self.partition, record)
        if record is None:
            return absence(local.store, self.partition, self.key)
        return record

    def error_for_client(self, outcome: ReadResult) -> DynacacheError | None:
        """Return the error that a client gets in place of an outcome, if any."""
        asks_for_quorum = self.level == Level.QUORUM and not self.flags & FLAG_PRECAUTION
        if not (outcome.degraded and asks_for_quorum) or self._has_second_machine():
            return outcome.error
        is_final = self.cluster.has_lost_most(self.route, self.turn.now_s)
        return lost_owners.refusal("this read cannot reach level quorum", Level.ONE, is_final=is_final)

    def _has_second_machine(self) -> bool:
        answered = [self.cluster.node_id, *self.answers.counted_nodes(), *self.answers.unknown]
        return self.cluster.routes.machines.count(answered) >= min(2, len(self.route.readers))

    def forgotten_until(self) -> int:
        """Return the newest timestamp that a replica which answered may have evicted, or 0."""
        return max((0, *self.answers.evicted.values(), *self.answers.watermarks.values()))

    def unsettled_until(self) -> int:
        """Return the timestamp up to which an owner may hold versions that this read treated as gone, or 0.

        A new counter or collection must hide them. They would merge into it, although they may have been deleted.
        """
        if self.merged is not None:
            return 0
        if not self.rejected and self.answers.has_all_owners():
            return 0
        return self.forgotten_until()

    # Taking answers

    def _is_decided(self) -> bool:
        return self.done or self.repairing

    def _stop_waiting_for(self, target: Target) -> bool:
        """Remove a peer from the outstanding ones, and return whether the read still depended on it."""
        was_outstanding = self.outstanding.pop(target.node_id, None) is not None
        return was_outstanding and not self._is_decided()

    def _take(self, node_id: NodeId, answer: Any) -> None:
        """Record an unvalidated answer of a ``READ_REPLY``."""
        match form_of(answer):
            case Form.RECORD if node_id == self.cluster.node_id or packed.is_well_formed(answer):
                self._take_record(node_id, answer)
            case Form.ABSENT:
                self.answers.absent.append(node_id)
            case Form.MAYBE_FORGOTTEN:
                self.answers.absent.append(node_id)
                self.answers.watermarks[node_id] = -answer
            case Form.EVICTED:
                self.answers.evicted[node_id] = answer
            case Form.UNKNOWN | Form.SAME:
                self._take_unknown(node_id)
            case Form.WARMING | Form.STALE if packed.is_well_formed(answer[0]):
                self._take_incomplete(node_id, *answer)
            case _:
                self.turn.counters.malformed_messages += 1

    def _take_record(self, node_id: NodeId, answer: bytes) -> None:
        record = answer if self._stays_local(node_id) else packed.strip_local(answer)
        if self._merge(record):
            self.answers.records[node_id] = record
        else:
            self.answers.unknown.append(node_id)
            self.answers.unmerged.append(node_id)

    def _stays_local(self, node_id: NodeId) -> bool:
        """Return whether a record only yields a short reply. It can then keep byte 0, which saves copying its value."""
        is_only_answer = self.level == Level.ONE and node_id == self.cluster.node_id and not self.answers.asked
        return is_only_answer and bool(self.flags & (FLAG_NO_PAYLOAD | FLAG_PART))

    def _take_incomplete(self, node_id: NodeId, answer: bytes, cutoff: int | None = None) -> None:
        """Take the record of a warming replica, or with a ``cutoff`` that of a stale one."""
        record = packed.strip_local(answer)
        self.answers.incomplete[node_id] = record
        self._take_unknown(node_id)
        if cutoff is not None:
            self.answers.stale[node_id] = StaleAnswer(record, cutoff)
        elif not self._merge(record):
            self.answers.unmerged.append(node_id)

    def _take_unknown(self, node_id: NodeId) -> None:
        self.answers.unknown.append(node_id)
        if node_id != self.cluster.node_id:
            self.cluster.links.link(node_id).incomplete_until_s = self.turn.now_s + _INCOMPLETE_S

    def _merge(self, record: bytes) -> bool:
        """Merge a record into the result. Return False if their vector clocks are too large together."""
        if self.merged is not None:
            try:
                record = packed.merge(self.merged, record)
            except Overloaded:
                return False
        if record[KIND_AT] == packed.MANY:
            # Count discarded siblings here: the replicas that are repaired never see both versions.
            record = self.local.store.newest_alone(self.key, record)
        self.merged = record
        return True

    # Asking peers

    def _step(self) -> None:
        """Ask more peers, keep waiting or decide the result, depending on the answers so far."""
        missing = self.answers.needed(self.level) - self.answers.count()
        if missing > 0:
            self._ask(missing - len(self.outstanding))
            if not self.outstanding:
                self._conclude()
            return
        may_be_outdated = self.level != Level.ONE and (self.answers.evicted or self._is_behind_session())
        needs_all = may_be_outdated or self._is_unconfirmed()
        if needs_all and not self.asked_all:
            self._ask_all()
        if self.asked_all and self.outstanding:
            return
        self._evaluate()

    def _is_unconfirmed(self) -> bool:
        """Return whether a replica abstains on what was found, and the other owners that answered are no majority."""
        if not self.answers.watermarks or self.merged is None:
            return False
        time = packed.time_of(self.merged)
        return max(self.answers.watermarks.values()) > time and not self.answers.has_majority(time)

    def _is_behind_session(self) -> bool:
        """Return whether the client has seen a version that the answers lack."""
        if self.minimum_context is None:
            return False
        return self.merged is None or not reaches(self.merged, self.minimum_context)

    def _own_record(self) -> bytes | None:
        own = self.cluster.node_id
        return self.answers.records.get(own) or self.answers.incomplete.get(own)

    def _ask(self, count: int) -> None:
        """Ask up to ``count`` more peers: complete replicas first, fallback nodes last."""
        if count <= 0:
            return
        now_s = self.turn.now_s
        links = self.cluster.links
        candidates = [each for each in self.route.sources if each.node_id not in self.answers.asked]
        peers = [links.link(each.node_id) for each in candidates]
        ranks = {peer.node_id: (peer.is_read_last(now_s), peer.is_outpaced(peers)) for peer in peers}
        candidates.sort(key=lambda each: ranks[each.node_id])
        if self.level in (Level.ONE, Level.QUORUM):
            candidates += [each for each in self.route.spares if each.node_id not in self.answers.asked]
        own = self._own_record()
        prefix = packed.version_prefix(own) if own is not None else None
        remaining_ms = self.remaining_ms()
        if remaining_ms <= 0:
            return
        for target in candidates[:count]:
            current = Target(target.node_id, links.link(target.node_id).connection, target.stands_for)
            if current.connection:
                self.answers.asked[target.node_id] = current
                self.outstanding[target.node_id] = current
                self.read_batcher.ask(current, remaining_ms, self.key, prefix, self)

    def _ask_all(self) -> None:
        self.asked_all = True
        self._ask(len(self.route.readers))

    def _ask_for_difference(self, target: Target, own: bytes) -> None:
        """Ask a peer with a different version of a large collection again, with a sketch of the local pages."""
        self.outstanding[target.node_id] = target
        prefix = sketch(own) if is_large(own) else None
        self.read_batcher.ask(target, max(1, self.remaining_ms()), self.key, prefix, self)

    # Deciding the result

    def _conclude(self) -> None:
        """Finish with the answers so far. Fail at a strict level, or if another node is likely to do better."""
        answers = self.answers
        if self.flags & FLAG_WARMING_COUNTS and self._needs_warming_owners():
            answers.count_warming()
        if answers.count() >= answers.needed(self.level):
            self._evaluate()
            return
        self._repair_without_quorum()
        if self.level in STRICT_LEVELS and self.cluster.has_lost_most(self.route, self.turn.now_s):
            consequence = f"this read cannot reach level {Level(self.level).name.lower()}"
            working_level = Level.QUORUM if self.route.write_needed[Level.QUORUM] >= 0 else Level.ONE
            self._fail(lost_owners.refusal(consequence, working_level))
        elif self.level in STRICT_LEVELS:
            text = f"{answers.count()} of {answers.needed(self.level)} complete replicas answered"
            self._fail(NotEnoughReplicas(f"level {Level(self.level).name.lower()}: {text}"))
        elif any(self.cluster.links.is_awaited(each, self.turn.now_s) for each in self.route.absent):
            self._fail(NotEnoughReplicas("this node has just started and is still connecting to the other replicas"))
        else:
            self._finish(degraded=True)

    def _needs_warming_owners(self) -> bool:
        """Return whether only warming owners can complete a majority, because the rest have answered or are lost."""
        answers = self.answers
        has_only_delta = self.merged is not None and packed.is_partial(self.merged)
        if has_only_delta or answers.count() >= answers.needed(self.level):
            return False
        heard = {*answers.counted_nodes(), *answers.warming_owners()}
        unheard = [owner for owner in answers.owners if owner not in heard]
        if not unheard:
            return answers.count() > 0  # otherwise the data may be on its way from former owners
        if self.cluster.node_id in unheard or 2 * len(unheard) >= len(answers.owners):
            return False
        links = self.cluster.links  # gossip reports an owner's return before a new connection reaches it
        return all(links.link(owner).down and links.stays_lost(owner, self.turn.now_s) for owner in unheard)

    def _evaluate(self) -> None:
        """Decide the result from enough answers, and finish after any read repair that the level requires."""
        self._resolve()
        found = self.merged
        has_nothing_to_repair = self.level == Level.ONE and not self.answers.asked and self._is_own(found)
        if found is None or not self.trusted or has_nothing_to_repair:
            self._finish()
            return
        record = found
        if self.flags & FLAG_EXTEND and not self.route.is_alone:
            record = marked(found)
        expired = self._confirm_expiry(record)
        if self.done:  # it has restarted
            return
        self.merged = expired or record
        self._repair_and_finish(self.merged, is_changed=self.merged is not found, confirms_expiry=expired is not None)

    def _is_own(self, record: bytes | None) -> bool:
        """Return whether a record is the local one, and this read need not change it."""
        return record is self.answers.records.get(self.cluster.node_id) and not self.flags & FLAG_EXTEND

    def _resolve(self) -> None:
        """Complete the merged record, and drop from it what is superseded or invalidated."""
        answers = self.answers
        if answers.stale:
            self._merge_stale()
        if self.merged is None:
            return
        time = packed.time_of(self.merged)
        if time < answers.newest_evicted() or self._is_overtaken(self.merged):
            self._reject(time, evicts=True)
        elif self._is_unconfirmed():
            # An owner that has not answered may confirm the local record later, so it is kept if possible.
            self._reject(time, evicts=answers.has_all_owners() or bool(self.flags & FLAG_UPDATE))
        elif self.cluster.node_id in answers.absent:
            self.merged = self.local.not_superseded(self.partition, self.key, self.merged)
        answers.assume_evicted(time)
        found = self.merged
        if found is not None:
            self.merged = self.local.store.invalidation.without_invalidated(self.key, found)
            if self.merged is not found:
                self.invalidated = found

    def _merge_stale(self) -> None:
        """Merge the records of stale replicas. If no other has answered, they serve the client but not read repair."""
        self.trusted = self.answers.count() > 0
        for record, cutoff in self.answers.stale.values():
            kept = packed.since(record, cutoff) if self.trusted else record
            if kept is not None:
                self._merge(kept)

    def _is_overtaken(self, record: bytes) -> bool:
        """Return whether this replica may have received and evicted a newer version while the read was waiting."""
        store = self.local.store
        if not store.absence.doubts(self.partition, self.key, record):
            return False
        return store.absence.watermark_of(self.partition, self.key) > self.began

    def _reject(self, time: int, *, evicts: bool) -> None:
        """Turn the read into a miss, and optionally evict the local record unless it is newer than ``time``."""
        self.merged = None
        self.rejected = True
        if evicts:
            stored = self.local.store.peek(self.partition, self.key)
            if stored is not None and packed.time_of(stored) <= time:
                self.local.store.absence.evict(self.partition, self.key)

    def _confirm_expiry(self, found: bytes) -> bytes | None:
        """Return the record that makes an expiry final before a client sees it (``ttl_extension``), or None.

        Restarts the read if the record has expired since the replicas answered.
        """
        is_quorum_read = self.level != Level.ONE and not self.route.is_alone
        if not is_quorum_read or not self._is_for_client():
            return None
        final = confirmed(found, self.turn.now_ms)
        expire_ms = expiry_of(found)
        has_expired = final is not found or 0 < expire_ms <= self.turn.now_ms
        if not has_expired or not self._is_confirmed(found) or self._leaves_expiry_open():
            return None
        if final is found:
            self.restart()
            return None
        return final

    def _leaves_expiry_open(self) -> bool:
        """Return whether an extension on another owner must still be able to win (``final_expiry``)."""
        is_strict_read = self.level in STRICT_LEVELS and not self.flags & FLAG_EXTEND  # every touch reads strictly
        if is_strict_read or self.answers.has_all_owners():
            return False
        return may_miss_extension(self.cluster, self.route)

    def _is_confirmed(self, record: bytes) -> bool:
        return self.answers.has_majority(packed.time_of(record))

    def _is_confirmed_hit(self, record: bytes) -> bool:
        """Return whether a record is in use, live and confirmed by a majority.

        Exports and anti-entropy read keys that no client uses, and must not undo their eviction.
        """
        is_used = self.flags & FLAG_IN_USE or self._is_for_client()
        if not is_used or packed.is_partial(record):
            return False
        return self._is_confirmed(record) and read(record, self.turn.now_ms).found

    def _is_for_client(self) -> bool:
        return self.connection != NO_CLIENT and not self.flags & FLAG_RECORD

    # Read repair

    def _repair_and_finish(self, record: bytes, *, is_changed: bool, confirms_expiry: bool) -> None:
        """Repair the replicas that are behind. Above level ``one``, finish only when a quorum holds the record.

        ``is_changed``: this read has modified the record, so sending it is not counted as read repair.
        """
        repair = self._read_repair(record)
        repair.update_local()
        outdated, incomplete = repair.targets()
        if not self._restore(repair, incomplete):
            repair.send(incomplete)
        is_ring_changing = len(self.route.owner_sets) > 1
        is_strict = self.level in STRICT_LEVELS
        tally = repair.tally(is_strict=is_strict, extends_ttl=bool(self.flags & FLAG_EXTEND))
        needs_new_owners = is_strict and is_ring_changing and not tally.won()
        if confirms_expiry or needs_new_owners:
            known = {each.node_id for each in outdated} | set(tally.owner_by_node)
            outdated += [each for each in self.route.others if each.node_id not in known]
        if not outdated:
            self._finish()
            return

        if not is_changed:
            self.turn.counters.read_repairs += len(outdated)
        group = repair.group_for(outdated)
        group.peer_records = self.answers.records
        if self.level == Level.ONE or tally.won():
            group.start()
            self._finish()
        else:
            self.repairing = True
            group.callback = partial(self.attempt, self.repaired)
            group.tally = tally
            group.start()

    def _repair_without_quorum(self) -> None:
        """Repair even though too few replicas answered, so that the next read may reach its level."""
        self._resolve()
        if self.merged is None or not self.trusted:
            return
        repair = self._read_repair(self.merged)
        repair.update_local()
        outdated, incomplete = repair.targets()
        if not self._restore(repair, incomplete):
            outdated += incomplete
        repair.send(outdated)

    def _restore(self, repair: ReadRepair, incomplete: list[Target]) -> bool:
        """Store a confirmed hit on the owners that are incomplete or have evicted it. Return whether that applied."""
        if not self.answers.evicted and not incomplete:
            return False
        if not self._is_confirmed_hit(repair.record):
            return False
        self.restored = repair.restore(incomplete, confirmed_at=self.began)
        return True

    def _read_repair(self, record: bytes) -> ReadRepair:
        return ReadRepair(
            turn=self.turn,
            cluster=self.cluster,
            local=self.local,
            in_flight=self.in_flight,
            key=self.key,
            partition=self.partition,
            route=self.route,
            answers=self.answers,
            record=record,
            timeout_ms=max(1, self.remaining_ms()),
        )

    # Finishing

    def _fail(self, error: NotEnoughReplicas) -> None:
        self.done = True
        self.callback(self, ReadResult(None, MissReason.UNKNOWN, error=error))

    def _finish(self, *, unrepaired: bool = False, degraded: bool = False) -> None:
        if unrepaired:
            self.turn.counters.unrepaired_reads += 1
            if self.level in STRICT_LEVELS:
                self._fail(NotEnoughReplicas("read repair did not reach enough replicas in time"))
                return
        self.done = True
        self.callback(self, ReadResult(self.merged, self._absence_reason(degraded), unrepaired, degraded))

    def _absence_reason(self, degraded: bool) -> MissReason:
        """Return the reason for a miss. If there is a record, the reply derives a better one from it."""
        if self.invalidated is not None:
            return MissReason.INVALIDATED
        if self.merged is not None:
            return MissReason.NEVER_WRITTEN
        evicted = self.answers.newest_evicted()
        if self.rejected and not evicted:
            return MissReason.EVICTED
        if degraded and not evicted:
            has_incomplete_owner = any(node_id in self.route.readers for node_id in self.answers.unknown)
            return MissReason.UNREPAIRED if has_incomplete_owner else MissReason.UNKNOWN
        return self.local.gone_reason(self.partition, self.key, evicted)
