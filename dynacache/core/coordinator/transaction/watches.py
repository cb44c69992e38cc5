"""The versions that an optimistic transaction compares, as in Redis's ``WATCH``.

Adding a member that is there, or deleting a key that is not, must not change such a version. It is still written,
because it must win over a change that this replica has missed. So the coordinator remembers, for keys whose version
was read recently, that the new record shows the old version. Forgetting that costs only a needless retry.

A value that expires may leave no record, and a tombstone is removed in the end. A key without a record therefore has
the last version that was removed while it was watched. Setting it is a change even after the value has expired, and
removing its tombstone does not.

Redis also counts three commands that change no content: a trim, a merge of HyperLogLogs, and the first count of a
HyperLogLog after a change, which it caches in the value. These give a watched key a new version without a write.
"""

from collections import OrderedDict
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final

import attrs

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.versioning.kernel import SLIDING, STAMPED
from dynacache.common.versioning.layout import decode
from dynacache.common.versioning.ttl_changes import last_ttl_time
from dynacache.common.wire.messages import CALL, DELETE
from dynacache.core.coordinator.transaction.operations import Operations
from dynacache.core.coordinator.voting.update import Update
from dynacache.core.datatypes import sorted_sets
from dynacache.core.datatypes.collections import inspect
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.members import Call, Members, Operate, Outcome
from dynacache.core.datatypes.reading import read
from dynacache.core.runtime.turn import Turn
from dynacache.core.versioning.records.context import make_context

_LIMIT_COUNT: Final = 1_024
_LIFETIME_S: Final = 60.0
_NUMBERS: Final = {each.name: number for number, each in OPERATIONS.items()}
_TRIM: Final = _NUMBERS["list.trim"]
_MERGE: Final = _NUMBERS["hyperloglog.merge_in"]
_COUNT: Final = _NUMBERS["hyperloglog.count"]


@attrs.define(eq=False)
class WatchedKey:
    """A key whose version a client has read."""

    watched_s: float
    actual: bytes = b""
    """The version of a record that was written without changing the key's content."""
    shown: bytes = b""
    """The version to report in place of ``actual``."""


@attrs.define(eq=False)
class Watches:
    """The watched keys of one coordinator."""

    turn: Turn
    keys: OrderedDict[bytes, WatchedKey] = attrs.field(factory=OrderedDict)
    """The watched keys, least recently watched first."""
    expired: dict[bytes, bytes] = attrs.field(factory=dict)
    """The version of each watched key while it has no record. The store's expirer updates it."""
    counted: OrderedDict[bytes, int] = attrs.field(factory=OrderedDict)
    """The HyperLogLogs that were counted recently, with the timestamp of their last change before that."""

    def watch(self, update: Update, operations: Operations) -> bytes:
        """Return the version of a key that has been read."""
        key = update.request.key
        operations.local.store.expirer.watched = self.expired
        self.expired.setdefault(key, b"")
        if key in self.keys:
            self.keys[key].watched_s = self.turn.now_s
            self.keys.move_to_end(key)
        else:
            self.keys[key] = WatchedKey(self.turn.now_s)
        if len(self.keys) > _LIMIT_COUNT:
            self._forget_oldest()
        return self._shown_version(update, update.record, operations)

    def note(self, update: Update, calls: list[Any], operations: Operations) -> None:
        """Decide whether a write changes the watched version, before it is applied. ``calls`` lists its arguments."""
        key = update.request.key
        if key not in self.keys or not all(self._changes_nothing(update, each, operations) for each in calls):
            update.unchanged = None
        elif update.stored is None and update.unchanged is None:
            update.unchanged = self._shown_version(update, update.held, operations)

    def note_no_change(self, update: Update) -> None:
        """Give a key a new version after a trim or merge that has left it as it was."""
        request = update.request
        if request.operation == CALL and request.call in (_TRIM, _MERGE):
            self.counted.pop(request.key, None)
            if update.held is not None and read(update.held, self.turn.now_ms).found:
                self._bump_version(update)

    def note_read(self, update: Update, counted: dict[bytes, int], operations: Operations) -> None:
        """Give a HyperLogLog a new version if this is its first count since a change.

        The transaction passes ``counted`` to ``count`` when it commits.
        """
        request = update.request
        if request.call == _COUNT and update.found:
            counted[request.key] = self._inspect(update, _last_change, (), operations)
            if counted[request.key] != self.counted.get(request.key):
                self._bump_version(update)

    def count(self, counted: dict[bytes, int]) -> None:
        """Remember the HyperLogLogs that a transaction has counted."""
        for key, time in counted.items():
            self.counted[key] = time
            self.counted.move_to_end(key)
            if len(self.counted) > _LIMIT_COUNT:
                self.counted.popitem(last=False)

    def stored(self, copies: Mapping[bytes, Update]) -> None:
        """Remember which version each committed record shows, and forget old keys."""
        keys = self.keys
        for key, update in copies.items():
            if update.unchanged is not None and key in keys:
                keys[key].actual = self._version_of(update.stored or update.held)
                keys[key].shown = update.unchanged
        while keys and next(iter(keys.values())).watched_s + _LIFETIME_S < self.turn.now_s:
            self._forget_oldest()

    def _bump_version(self, update: Update) -> None:
        if update.request.key in self.keys:
            update.unchanged = b"%d" % self.turn.timestamp()

    def _forget_oldest(self) -> None:
        key, _ = self.keys.popitem(last=False)
        del self.expired[key]

    def _shown_version(self, update: Update, record: bytes | None, operations: Operations) -> bytes:
        key = update.request.key
        held = record or operations.local.store.peek(update.partition, key)
        if held is not None and not read(held, self.turn.now_ms).found:  # it may be removed at any time
            self.expired[key] = self._version_of(held)
        version = self.expired[key] if record is None else self._version_of(record)
        watched = self.keys[key]
        return watched.shown if version == watched.actual else version

    def _version_of(self, record: bytes | None) -> bytes:
        """Return a version that changes with every TTL change, even one that is undone, but not with a sliding TTL."""
        if record is None:
            return b""
        view = read(record, self.turn.now_ms)
        fixed_expire_ms = view.expire_ms if view.found and not view.flags & SLIDING else 0
        context = make_context(record, fixed_expire_ms, view.found)
        if view.found and view.flags & STAMPED:
            return b"%b%d" % (context, last_ttl_time(decode(record).dots.values()))
        return context

    def _changes_nothing(self, update: Update, arguments: Sequence[Any], operations: Operations) -> bool:
        request = update.request
        if request.operation != CALL:
            return request.operation == DELETE and not update.found
        operation = OPERATIONS[request.call]
        if not operation.may_change_nothing or request.ttl_ms or request.tags:
            return False
        is_no_op = partial(_is_no_op, IMPLEMENTATIONS[operation.number])
        return bool(self._inspect(update, is_no_op, arguments, operations))

    def _inspect(self, update: Update, operate: Operate, arguments: Sequence[Any], operations: Operations) -> Any:
        request = update.request
        call = Call(time=0, now_ms=self.turn.now_ms, incarnation=0, actor=None, random=operations.random)
        type_code = OPERATIONS[request.call].type_code
        return inspect(update.held, request.key, type_code, operate, arguments, call, operations.local.sorted_views)


def _last_change(members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    return Outcome(max([cells[0].time for _, cells in members.items()], default=0))


def _is_no_op(operate: Operate, members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return whether an operation writes only what the members hold already."""
    result, changes, _, only = operate(members, arguments, call)
    if only is not None:
        return Outcome(len(only) == len(members))
    if operate is sorted_sets.increment:
        return Outcome(sorted_sets.scores(members, [arguments[:1]], call).result == [result])
    return Outcome(all({cell.payload for cell in members.cells(each.member)} == {each.payload} for each in changes))
