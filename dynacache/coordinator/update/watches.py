"""The versions that an optimistic transaction compares, as in Redis's ``WATCH``.

Adding a member that is there, or deleting a key that is not, must not change such a version. It is still written,
because it must win over a change that this replica has missed. So the coordinator remembers, for keys whose version
was asked for lately, that the new record stands for the old one. Forgetting that costs only a needless retry.

A value that expires may leave no record. A missing key therefore has the version that expired last while it was
watched, so that setting it counts as a change even after the value has expired.
"""

from collections import OrderedDict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from dynacache.coordinator.turn import Turn
from dynacache.coordinator.update.operations import Operations, Update
from dynacache.datatypes import sorted_sets
from dynacache.datatypes.collections import inspect
from dynacache.datatypes.members import Call, Members, Operate, Outcome
from dynacache.datatypes.operations import OPERATIONS
from dynacache.datatypes.reading import read
from dynacache.versioning.context import make_context
from dynacache.versioning.kernel import SLIDING
from dynacache.wire.messages import CALL, DELETE

_LIMIT_COUNT: Final = 1_024
_LIFETIME_S: Final = 60.0
_RESTATING_NAMES: Final = ("set.add", "sorted_set.add", "sorted_set.increment", "bitmap.set", "hyperloglog.add")
_RESTATING: Final = frozenset(number for number, each in OPERATIONS.items() if each.name in _RESTATING_NAMES)


@dataclass(eq=False, slots=True)
class Watches:
    """The watched keys of one coordinator."""

    turn: Turn
    keys: OrderedDict[bytes, tuple[float, bytes, bytes]] = field(default_factory=OrderedDict)
    """When each key was last asked for, one of its versions, and the version which that one stands for."""
    expired: dict[bytes, bytes] = field(default_factory=dict)
    """The version of each while it has no record. The store's expirer updates it."""

    def watch(self, update: Update, operations: Operations) -> bytes:
        """Return the version of a key that has been read."""
        key = update.request.key
        operations.local.store.expirer.watched = self.expired
        self.expired.setdefault(key, b"")
        _, actual, shown = self.keys.pop(key, (0.0, b"", b""))
        self.keys[key] = self.turn.now_s, actual, shown
        if len(self.keys) > _LIMIT_COUNT:
            self._forget_oldest()
        return self._shown(update, update.record, operations)

    def note(self, update: Update, operations: Operations) -> None:
        """Judge a write before it changes the working copy."""
        key = update.request.key
        if key not in self.keys or not self._changes_nothing(update, operations):
            update.unchanged = None
        elif update.stored is None:
            update.unchanged = self._shown(update, update.held, operations)

    def stored(self, copies: Mapping[bytes, Update]) -> None:
        """Remember the committed writes that changed nothing, and forget old keys."""
        keys = self.keys
        for key, update in copies.items():
            if update.unchanged is not None and key in keys:
                keys[key] = keys[key][0], self._actual(update.stored), update.unchanged
        while keys and next(iter(keys.values()))[0] + _LIFETIME_S < self.turn.now_s:
            self._forget_oldest()

    def _forget_oldest(self) -> None:
        del self.expired[self.keys.popitem(last=False)[0]]

    def _shown(self, update: Update, record: bytes | None, operations: Operations) -> bytes:
        key = update.request.key
        if record is None:
            held = operations.local.store.peek(update.partition, key)
            if held is not None and not read(held, self.turn.now_ms).found:  # the expirer has not come to it yet
                self.expired[key] = self._actual(held)
        version = self.expired[key] if record is None else self._actual(record)
        _, actual, shown = self.keys[key]
        return shown if version == actual else version

    def _actual(self, record: bytes | None) -> bytes:
        """A read renews a sliding TTL, so that does not count."""
        if record is None:
            return b""
        view = read(record, self.turn.now_ms)
        return make_context(record, view.expire_ms if view.found and not view.flags & SLIDING else 0, view.found)

    def _changes_nothing(self, update: Update, operations: Operations) -> bool:
        request, turn = update.request, self.turn
        if request.operation != CALL:
            return request.operation == DELETE and not update.found
        if request.call not in _RESTATING or request.ttl_ms or request.tags:
            return False
        operation, call = OPERATIONS[request.call], Call(0, turn.now_ms, 0, None, operations.random)
        restates, orders = partial(_restates, operation.operate), operations.local.orders
        return bool(inspect(update.held, request.key, operation.type_code, restates, request.arguments, call, orders))


def _restates(operate: Operate, members: Members, arguments: Sequence[Any], call: Call) -> Outcome:
    """Return whether an operation writes only what the members hold already."""
    result, changes, _ = operate(members, arguments, call)
    if operate is sorted_sets.increment:
        return Outcome(sorted_sets.scores(members, [arguments[:1]], call).result == [result])
    return Outcome(all({cell.payload for cell in members.cells(each.member)} == {each.payload} for each in changes))
