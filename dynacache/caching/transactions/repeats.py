"""What follows a transaction: undone values are deleted, invalidations are repeated, and held results are stored."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, TypeVar

from dynacache.caching.transactions.changes import Changes, Invalidation, Marker, Target, Undone
from dynacache.caching.transactions.counters import incremented
from dynacache.caching.transactions.held import HeldResult, Reason
from dynacache.caching.transactions.later_sets import Keeper
from dynacache.caching.transactions.rounds import Rounds, TrackedClient, in_rounds, is_unanswered
from dynacache.caching.transactions.tracking import Outcome
from dynacache.client.calls import Call, call_of
from dynacache.common.namespaces.names import split
from dynacache.errors import DynacacheError

T = TypeVar("T")


def settle(outcome: Outcome, report: Callable[[Sequence[DynacacheError]], None]) -> Rounds[None]:
    """Bring the cache in step with the database. ``report`` gets the errors of the removals, if any have failed."""
    changes = outcome.changes
    errors = []
    for client, targets in _by_client(list(changes.invalidations)).items():
        errors += yield from _repeat(client, {each: changes.invalidations[client, each] for each in targets}, changes)
    for client, undone in _by_client([(each.client, each) for each in outcome.undone]).items():
        errors += yield from _undo(client, undone)
    if errors:
        report(errors)
    for each in outcome.held:
        if errors or changes.targets.invalidated_at(each.key, each.tags):
            each.drop(Reason.UNAVAILABLE if errors else Reason.CHANGED)
        each.awaited.discard(outcome.transaction)
    for client, results in _by_client([(each.client, each) for each in outcome.held if not each.awaited]).items():
        yield from _store(client, results)


def _by_client(pairs: Sequence[tuple[TrackedClient, T]]) -> dict[TrackedClient, list[T]]:
    grouped: dict[TrackedClient, list[T]] = {}
    for client, item in pairs:
        grouped.setdefault(client, []).append(item)
    return grouped


def _repeat(
    client: TrackedClient, due: Mapping[Target, Invalidation], changes: Changes
) -> Rounds[list[DynacacheError]]:
    """Repeat the invalidations of one client, around the values that the transaction has set after them.

    Without such values, all go together. Otherwise the order matters (`later_sets` has the details):

    1. Delete the keys that have no value to keep. They may hold stale rows, so they do not wait for the other steps.
    2. Read and replace the values to keep. This precedes the markers, which would remove them without a trace.
    3. Send the markers, and delete each key that step 2 could not replace, since it may hold another caller's old row.
    4. Store the values under the markers again. This follows the markers, which would otherwise remove them too.
    5. Delete the rewritten values that another caller has invalidated meanwhile. Their new versions would outlive that
       invalidation, and only the reports of step 4 show it.
    """

    def send(targets: Sequence[Target]) -> Rounds[list[DynacacheError]]:
        return _remove(client, [partial(_copy, client, due[each]) for each in targets])

    keeper = Keeper.of(client, due, changes)
    if not keeper.sets:
        return (yield from send(list(due)))
    markers = [each for each in due if isinstance(each, Marker)]
    errors = yield from send([each for each in due if isinstance(each, bytes) and each not in keeper.sets])
    replaced = yield from keeper.replace(markers)
    errors += yield from send([*markers, *(key for key in keeper.sets if key in due and key not in replaced)])
    invalid = yield from keeper.restore(markers)
    return errors + (yield from send(invalid))


def _undo(client: TrackedClient, undone: Sequence[Undone]) -> Rounds[list[DynacacheError]]:
    counters = yield from incremented(client, {each.key: each.start for each in undone if each.start is not None})
    keys = [each.key for each in undone if each.key not in counters]
    return (yield from _remove(client, [partial(_delete, client, key) for key in keys]))


def _remove(client: TrackedClient, builders: Sequence[Callable[[], Call[Any]]]) -> Rounds[list[DynacacheError]]:
    """Send deletes and invalidations, and return their errors. The unanswered get a second try if others succeeded."""
    calls = [build() for build in builders]
    yield from in_rounds(client, calls)
    if any(call.error is None for call in calls):
        again = [build() for build, call in zip(builders, calls, strict=True) if is_unanswered(call)]
        yield from in_rounds(client, again)
        calls = [*(call for call in calls if not is_unanswered(call)), *again]
    return [call.error for call in calls if call.error is not None]


def _copy(client: TrackedClient, invalidation: Invalidation) -> Call[Any]:
    first = invalidation.call
    call = call_of(list(invalidation.message), first.key, first.decode, first.timeout_s)
    call.may_lower_level = first.may_lower_level
    if first.key is not None:  # with the first one's id, the node would take it for a retry
        call.put("operation_id", client.requests.next_id())
    return call


def _delete(client: TrackedClient, key: bytes) -> Call[Any]:
    namespace, bare_key = split(key)
    call = client.requests.of_namespace(namespace).delete(bare_key)
    call.may_lower_level = not client.requests.options.write_level
    return call


def _store(client: TrackedClient, results: Sequence[HeldResult]) -> Rounds[None]:
    fills = {each: fill for each in results if (fill := each.take_fill()) is not None}
    yield from in_rounds(client, list(fills.values()))
    for each in fills:
        each.note_outcome()
