"""I17: a subscriber receives each event once and in order, or a notice of its loss.

Every event of a node stands for a write that it stored, or an entry that it dropped, at that moment. While the node
has subscribers, every set and every delete of a value makes one, also if a later write of its transaction replaces it.
On a calm cluster only one node reports an expiry.

What a subscriber receives from a node is what happened there since it subscribed, apart from the losses that were
reported. The check tracks the positions at which the subscriber may stand in the node's events. An event advances each
position, a loss of n skips n, and a loss of unknown size skips any number. An empty set of positions is a violation.

Published messages arrive at most once, and those that one node took in their publisher's order.
"""

from collections import Counter
from collections.abc import Iterator

from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.common.versioning.kernel import COLLECTION, COUNTER, REGISTER, TOMBSTONE, resolve
from dynacache.core.datatypes.emptiness import is_ended
from dynacache.core.storage.records import is_tombstone
from dynacache.types import KeyChange

from ..recording.evidence import Evidence, KeyHappening, Notification, Subscriber, Violation
from ..recording.history import StoreCause, StoreEvent
from ..recording.ledger import Mint
from ..recording.states import decode
from .case import DELETERS, Case
from .exemptions import Exemption, exempt
from .memory_losses import founded_since

_Moment = tuple[str, bytes, float]
"""A node, a key, a virtual second."""
_FOREVER = 1 << 62
_WRITES = (KeyChange.SET, KeyChange.DELETE)


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each event that was invented, repeated or lost."""
    if not evidence.subscribers:
        return _out_of_order(evidence)
    case = Case.of(evidence)
    happened = [each for each in evidence.happenings if each.key]
    found = [*_made_up(case, happened), *_unreported(case, happened), *_expiries(case, happened)]
    for subscriber in evidence.subscribers:
        for node_id in sorted({each.node_id for each in evidence.notifications if each.name == subscriber.name}):
            received = [
                each for each in evidence.notifications if (each.name, each.node_id) == (subscriber.name, node_id)
            ]
            events = [each for each in happened if each.node_id == node_id and _wanted(subscriber, each)]
            found += _follow(subscriber, received, events)
        found += _in_the_end(evidence, subscriber)
    return [*found, *_kept(evidence), *_out_of_order(evidence)]


def _out_of_order(evidence: Evidence) -> list[Violation]:
    """Return a violation for each published message that arrived twice, or after a later one from the same node."""
    violations = []
    seen: set[int] = set()
    latest: dict[str, int] = {}
    for each in evidence.deliveries:
        before = latest.get(each.node_id, 0)
        if each.number in seen or each.number < before:
            text = f"message {each.number} arrived again, or after message {before} of {each.node_id}"
            violations.append(Violation("I17", None, text, (each.sequence,)))
        seen.add(each.number)
        latest[each.node_id] = each.number
    return violations


# The events of a node


def _made_up(case: Case, happened: list[KeyHappening]) -> Iterator[Violation]:
    """Yield each event without a cause."""
    causes: dict[int, Counter[_Moment]] = {change: Counter() for change in KeyChange}
    unstored: Counter[_Moment] = Counter()
    dots: Counter[int] = Counter()
    for mint in case.ledger.mints.values():
        causes[_change(mint)][_moment(mint.event)] += 1
        replaced = _unstored(case, mint)
        unstored[_moment(mint.event)] += replaced
        dots[mint.event.sequence] += 1 + replaced
    for event in case.evidence.store_events:
        if event.sequence in dots:  # gathered additions that were applied as one have an event each
            causes[KeyChange.SET][_moment(event)] += max(0, event.gathered - dots[event.sequence])
        if not event.place and (event.cause is StoreCause.EXPIRE or _replaces_expired(event)):
            causes[KeyChange.EXPIRE][_moment(event)] += 1
        elif not event.place and event.cause is StoreCause.EVICT:
            causes[KeyChange.EVICT][_moment(event)] += 1
    for each in happened:
        moment = (each.node_id, each.key, each.at_s)
        left = unstored if each.change in _WRITES and not causes[each.change][moment] else causes[each.change]
        left[moment] -= 1
        if left[moment] < 0:
            text = f"{each.node_id} had an event ({_name(each.change)}) at {each.at_s:.3f} s for nothing that happened"
            yield Violation("I17", each.key, text, (each.sequence,))


def _unstored(case: Case, mint: Mint) -> int:
    """Return how many earlier writes of its transaction a version replaced. They have dots, but were never stored."""
    before, (actor, number) = mint.event.before, mint.dot
    seen = 0 if before is None else decode(before).context.get(actor, 0)
    return sum((mint.event.key, (actor, each)) not in case.ledger.mints for each in range(seen + 1, number))


def _replaces_expired(event: StoreEvent) -> bool:
    """Return whether a write replaced a record that had entirely expired."""
    if event.before is None or event.after is None:
        return False
    written_ms = max((milliseconds(version.time) for version in decode(event.after).dots.values()), default=0)
    ends_ms = [version.expire_ms for version in decode(event.before).dots.values() if version.kind != TOMBSTONE]
    return bool(ends_ms) and all(0 < end_ms <= written_ms for end_ms in ends_ms)


def _change(mint: Mint) -> KeyChange:
    """Clearing the last bit of a bitmap deletes it, and leaves its masks."""
    has_ended = mint.version.kind == COLLECTION and mint.event.after is not None and is_ended(mint.event.after)
    return KeyChange.DELETE if mint.version.kind == TOMBSTONE or has_ended else KeyChange.SET


def _unreported(case: Case, happened: list[KeyHappening]) -> Iterator[Violation]:
    """Yield each version that was minted while its node had subscribers, and lacks the event of one of its writes."""
    reported = Counter((each.node_id, each.key, each.at_s, each.change) for each in happened)
    listening = _listening(case.evidence)
    for mint in case.ledger.mints.values():
        event = mint.event
        spans = listening.get((event.node_id, event.incarnation), [])
        if mint.is_rewrite or event.is_undecided or not any(begin < event.sequence < end for begin, end in spans):
            continue
        change = _change(mint)
        if reported[(*_moment(event), change)]:
            writes = 1 + (_unstored(case, mint) if event.before is not None and mint.superseded else 0)
            if sum(reported[(*_moment(event), each)] for each in _WRITES) >= writes:
                continue
        elif exempt("I17", Exemption.ABSENT_KEY, change is KeyChange.DELETE and not _found(case, mint)):
            continue
        if not exempt("I17", Exemption.TOUCH, case.is_touching(mint)):
            text = f"{event.node_id} minted {mint.dot} ({_name(change)}) and had no event for one of its writes"
            yield Violation("I17", event.key, text, (event.sequence,))


def _listening(evidence: Evidence) -> dict[tuple[str, int], list[tuple[int, int]]]:
    """Return, by node and incarnation, from when to when it had subscribers."""
    spans: dict[tuple[str, int], list[tuple[int, int]]] = {}
    for each in evidence.happenings:
        if each.key:
            continue
        known = spans.setdefault((each.node_id, each.incarnation), [])
        is_open = bool(known) and known[-1][1] > each.sequence
        if each.change and not is_open:
            known.append((each.sequence, _FOREVER))
        elif not each.change and is_open:
            known[-1] = (known[-1][0], each.sequence)
    return spans


def _found(case: Case, mint: Mint) -> bool:
    """Return whether a delete superseded a value that its node had served since before the delete was called."""
    event = mint.event
    called = [
        operation.call_sequence
        for operation in case.evidence.history
        if operation.kind in DELETERS
        and operation.key == event.key
        and operation.call_sequence < event.sequence < (operation.return_sequence or 0)
    ]
    if event.before is None or event.place or not called:
        return False
    versions = decode(event.before).dots
    seen = resolve(versions, event.hybrid_ms)
    for dot in mint.superseded:
        if dot != seen.base and dot not in seen.subtotals:
            continue
        arrivals = case.ledger.arrivals.get((event.key, dot), [])
        here = [change.event.sequence for change in arrivals if change.event.node_id == event.node_id]
        version = versions[dot]
        if version.kind in (REGISTER, COUNTER) and here and here[-1] < min(called):
            return True
    return False


def _expiries(case: Case, happened: list[KeyHappening]) -> Iterator[Violation]:
    """Yield each expiry that two nodes reported on a calm cluster, or that the first owner did not."""
    calm = case.evidence.calm_sequence
    if not calm:
        return
    reporters: dict[bytes, set[str]] = {}
    for each in happened:
        if each.sequence > calm and each.change == KeyChange.EXPIRE:
            reporters.setdefault(each.key, set()).add(each.node_id)
    for key, nodes in reporters.items():
        if len(nodes) > 1:
            text = f"{', '.join(sorted(nodes))} all reported its expiry, though they reach each other"
            yield Violation("I17", key, text, ())
    listening = _listening(case.evidence)
    for event in case.evidence.store_events:
        if event.sequence <= calm or event.cause is not StoreCause.EXPIRE or event.place or not _is_all(event):
            continue
        spans = listening.get((event.node_id, event.incarnation), [])
        is_first = case.evidence.owners.get(event.key, ("",))[0] == event.node_id
        heard = any(begin < event.sequence < end for begin, end in spans)
        if is_first and heard and event.node_id not in reporters.get(event.key, ()):
            yield Violation("I17", event.key, f"{event.node_id} did not report its expiry", (event.sequence,))


def _is_all(event: StoreEvent) -> bool:
    """Return whether nothing is left beside what expired."""
    return event.after is None or is_tombstone(event.after)


# What subscribers receive


def _wanted(subscriber: Subscriber, event: KeyHappening) -> bool:
    prefix, key = subscriber.prefix, event.key
    is_of_it = key.startswith(prefix) if prefix else key[:1] != b"\0" or key[:2] == b"\0\0"
    return is_of_it and bool(subscriber.changes & event.change)


def _follow(subscriber: Subscriber, received: list[Notification], events: list[KeyHappening]) -> Iterator[Violation]:
    """Yield a violation if what one node reported is not what happened there, and nothing else."""
    indexes: set[int] | None = None  # before the first subscription nobody expects anything
    for each in received:
        before = indexes
        if each.kind == "refused":
            return
        if each.kind == "closed":
            continue
        if each.kind == "subscribed":
            if indexes is None:
                begin = _after(events, max(subscriber.began_sequence, each.asked_sequence))
                indexes = set(range(begin, _after(events, each.sequence) + 1))
            continue
        if each.kind == "lost" and each.count is None:
            first = min(indexes) if indexes else 0
            indexes = set(range(first, _after(events, each.sequence) + 1))
            continue
        indexes = _moved(each, events, indexes or set())
        if not indexes:
            at = f"{_shown(each)}" if each.kind == "event" else f"{each.kind} {each.count or ''}"
            expected = [_shown(events[index]) for index in sorted(before or ())[:2] if index < len(events)]
            text = (
                f"{subscriber.name} heard {at} of {each.node_id} at {each.at_s:.3f} s, "
                f"where {' or '.join(expected) or 'nothing'} came next"
            )
            yield Violation("I17", each.key or None, text, (each.sequence,))
            return


def _moved(notification: Notification, events: list[KeyHappening], indexes: set[int]) -> set[int]:
    """Return where a subscriber may stand after a notification."""
    if notification.kind == "event":
        like = (notification.change, notification.key, notification.event_ms)
        return {
            index + 1
            for index in indexes
            if index < len(events)
            and (events[index].change, events[index].key, events[index].hybrid_ms) == like
            and events[index].sequence < notification.sequence
        }
    if notification.kind == "lost":
        return {
            index + (notification.count or 0) for index in indexes if index + (notification.count or 0) <= len(events)
        }
    least = _after(events, notification.asked_sequence)
    return {index for index in indexes if index >= least}


def _after(events: list[KeyHappening], sequence: int) -> int:
    """Return how many of the events happened before a moment."""
    return sum(each.sequence < sequence for each in events)


def _in_the_end(evidence: Evidence, subscriber: Subscriber) -> Iterator[Violation]:
    """Yield each running node whose last reply to a subscriber did not say that no events are left."""
    received = [each for each in evidence.notifications if each.name == subscriber.name]
    if evidence.stopped_early or not evidence.calm_sequence or subscriber.ended_sequence:
        return
    for node_id in sorted(evidence.snapshots):
        quiet = [each.at_s for each in received if each.node_id == node_id and each.kind == "quiet"]
        if (not quiet or max(quiet) < evidence.faults_end_s) and not exempt(
            "I17", _why_cut(evidence, subscriber, received)
        ):
            text = f"{node_id} never confirmed to {subscriber.name} that no events are left"
            yield Violation("I17", None, text, ())


def _why_cut(evidence: Evidence, subscriber: Subscriber, received: list[Notification]) -> Exemption | None:
    if founded_since(evidence, subscriber.began_sequence):
        return Exemption.NEW_CLUSTER
    return Exemption.EVENTS_OFF if any(each.kind == "refused" for each in received) else None


def _kept(evidence: Evidence) -> Iterator[Violation]:
    """Yield each node that kept collecting events after it knew that all its subscribers had closed."""
    listening = _listening(evidence)
    ended = {one.name: one.ended_sequence for one in evidence.subscribers if one.ended_sequence}
    closed: dict[str, set[str]] = {}
    for each in evidence.notifications:
        if each.kind != "closed" or each.asked_sequence < ended.get(each.name, each.sequence):
            continue  # at a member that left, and may come back
        gone = closed.setdefault(each.node_id, set())
        gone.add(each.name)
        if not gone.issuperset(one.name for one in evidence.subscribers if one.began_sequence < each.sequence):
            continue
        by_process = [spans for (node_id, _), spans in listening.items() if node_id == each.node_id]
        (*_, present) = (spans for spans in by_process if spans[0][0] < each.sequence)
        if any(begin < each.asked_sequence and each.sequence < end for begin, end in present):
            text = f"{each.node_id} keeps a queue for {each.name}, which it knows to have closed"
            yield Violation("I17", None, text, (each.sequence,))


def _moment(event: StoreEvent) -> _Moment:
    return (event.node_id, event.key, event.at_s)


def _name(change: int) -> str:
    return str(KeyChange(change).name).lower()


def _shown(event: KeyHappening | Notification) -> str:
    return f"{_name(event.change)} of {event.key!r}"
