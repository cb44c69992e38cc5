"""Puts the near cache and the spreading of reads around a client's calls, and shows both the client's own writes.

A batch of calls that contains a write takes no shortcut, so the order within it holds. While ``is_active`` is false,
a client skips all this.
"""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager

import attrs

from dynacache.client.calls import Call
from dynacache.client.near import Fill, NearStore
from dynacache.client.routing.spreading import Spreader, Trial
from dynacache.common.placement.partitions import key_hash
from dynacache.common.wire.change_codes import EVERYTHING, epoch_code, key_code
from dynacache.common.wire.messages import BATCH, INVALIDATE, PUBLISH, WRITE_MANY
from dynacache.common.wire.requests import field_of, keys_of


@attrs.define(eq=False)
class Plan:
    """One batch of calls. ``todo`` are those to run now."""

    calls: Sequence[Call[object]]
    todo: Sequence[Call[object]]
    trials: Sequence[Trial] = ()
    fill: Fill | None = None


@attrs.define(eq=False, slots=False)
class Shortcuts:
    """Use it as: `begin`, then run ``todo`` and call `advance` until it is empty, and always call `end`."""

    clock: Callable[[], float]
    lock: AbstractContextManager[object]
    near: NearStore | None = None
    needs_first_owner: Callable[[], bool] = attrs.field(default=lambda: False, kw_only=True)
    """Returns whether the caller keeps what it reads, or acts on it."""
    spreader: Spreader = attrs.field(factory=Spreader)
    is_active: bool = attrs.field(default=attrs.Factory(lambda self: self.near is not None, takes_self=True))
    _hot: dict[str, list[int]] = attrs.field(factory=dict)

    def concern(self, calls: Sequence[Call[object]]) -> bool:
        """Return whether calls need a `Plan`. A lone read of a key that is not hot needs none."""
        if self.near is not None or len(calls) != 1:
            return True
        call = calls[0]
        return call.changes or call.key is None or key_hash(call.key) in self.spreader.hot

    def begin(self, calls: Sequence[Call[object]]) -> Plan:
        """Answer what the near cache can, and choose replicas for the other reads."""
        plan = Plan(calls, calls)
        near = self.near
        for call in calls:
            if call.changes:
                return plan
        if near is not None:
            plan.todo = [call for call in calls if not near.answer(call)]
        with self.lock:
            self.is_active = True
            plan.trials = self.spreader.begin(plan.todo, self.clock(), needs_first_owner=self.needs_first_owner())
        plan.fill = None if near is None else near.begin(plan.todo)
        return plan

    def advance(self, plan: Plan) -> None:
        """Replace the finished calls of ``todo`` by those that must run again."""
        if plan.trials:
            with self.lock:
                plan.trials = self.spreader.check(plan.trials, self.clock())
        plan.todo = [trial.call for trial in plan.trials] if plan.trials else ()

    def end(self, plan: Plan) -> None:
        """Keep what was read, and forget what may have been written."""
        if plan.fill is not None and self.near is not None:
            self.near.end(plan.fill)
        self.wrote(plan.calls)

    def wrote(self, calls: Sequence[Call[object]]) -> None:
        """Forget all that these calls may have changed, whatever their outcome."""
        keys: list[bytes] = []
        codes: list[int] = []
        for call in calls:
            message = call.message
            if not call.changes or message[0] == PUBLISH:
                continue
            if message[0] == BATCH:
                keys += keys_of(message)
            elif message[0] == WRITE_MANY:
                keys += field_of(message, "keys")
            elif call.key is not None:
                keys.append(call.key)
            elif message[0] == INVALIDATE:
                codes.append(epoch_code(*(field_of(message, name) for name in ("scope", "namespace", "argument"))))
            else:
                codes.append(EVERYTHING)
        if keys or codes:
            with self.lock:
                self.spreader.forget(None if codes else keys)
            if self.near is not None:
                self.near.drop([*codes, *map(key_code, keys)])

    def set_hot(self, node: str, hashes: object) -> None:
        """Take the hot keys of a node's topology push."""
        given = [each for each in hashes if type(each) is int] if isinstance(hashes, list) else []
        if given != self._hot.get(node, []):
            with self.lock:
                self._hot = {name: keys for name, keys in (self._hot | {node: given}).items() if keys}
                self.spreader.hot = frozenset().union(*self._hot.values())
                self.is_active = self.near is not None or bool(self._hot)
                if not self.is_active:
                    self.spreader.forget(None)
