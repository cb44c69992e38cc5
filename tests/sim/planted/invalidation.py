"""Planted bugs in invalidation: timestamping, replicating and retiring markers, tags, and late cache fills."""

from collections.abc import Callable
from typing import Any

import attrs

from dynacache.common.versioning import kernel
from dynacache.common.versioning.attachments import join_tags, tags_of
from dynacache.common.versioning.hybrid_clock import milliseconds, timestamp_at
from dynacache.common.wire.marker_names import marker_name
from dynacache.core.coordinator.local.fills import parse_fill
from dynacache.core.coordinator.transaction import operations
from dynacache.core.node.catalogue import marker_retirement
from dynacache.core.node.catalogue.acknowledgements import LevelCheck
from dynacache.core.node.catalogue.invalidate import Invalidator
from dynacache.core.node.catalogue.marker_retirement import MarkerRetirement
from dynacache.core.node.catalogue.markers import MarkerKeeper
from dynacache.core.node.catalogue.sync import CatalogueSync
from dynacache.core.node.health.clock_watch import ClockWatch
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.invalidation import Invalidation
from dynacache.core.storage.markers import Markers, _NamespaceMarkers
from dynacache.core.versioning.records.context import reaches
from dynacache.core.versioning.records.packed import TAGGED
from sim.directed.script import Script
from sim.faults.draw import node_names
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from tests.sim.planted.bug import Bug, Patch

__all__ = ["BUGS"]

_STRICT = 3
_ALL = 4
_TAGGED: dict[str, Any] = {"hint_settle_s": 1.0, "exchange_interval_s": 1.0, "confirm_s": 0.2, "young_ms": 500}


def _every_other(original: Callable[..., int]) -> Callable[..., int]:
    def sweep(self: Invalidation, shard: int, *given: Any) -> int:
        return original(self, shard, *given) if shard % 2 else 0

    return sweep


def _unjudged(original: Callable[..., Any]) -> Callable[..., Any]:
    def wrapped(self: Engine, *given: Any) -> Any:
        invalidation = self.invalidation
        judging, invalidation.active = invalidation.active and invalidation.unswept, False
        try:
            return original(self, *given)
        finally:
            invalidation.active = judging or bool(invalidation.markers)

    return wrapped


def _minimum(original: Callable[..., bool]) -> Callable[..., bool]:
    def raise_to(self: Markers, kind: int, namespace: bytes, argument: bytes, epoch: int) -> bool:
        held = self.get(kind, namespace, argument)
        return original(self, kind, namespace, argument, min(held, epoch) if held else epoch)

    return raise_to


def _soon_over(original: Callable[..., bool]) -> Callable[..., bool]:
    return lambda self, stamp: self.turn.now_ms - milliseconds(stamp) > 1_000


def _now(original: Callable[..., Any]) -> Callable[..., Any]:
    def parse(turn: Any, key: bytes, token: bytes) -> Any:
        return attrs.evolve(parse_fill(turn, key, token), time=turn.clock.last)

    return parse


def _always(original: Callable[..., bool]) -> Callable[..., bool]:
    return lambda *_: True


def _never(original: Callable[..., bool]) -> Callable[..., bool]:
    return lambda *_: False


def _first_tag(original: Callable[..., int]) -> Callable[..., int]:
    return lambda self, block: original(self, join_tags(tags_of(TAGGED, block)[:1]))


def _whatever_is_there(original: Callable[..., bool]) -> Callable[..., bool]:
    return lambda context, record, found: original(context, record, context.found)


def _if_known(original: Callable[..., bool]) -> Callable[..., bool]:
    return lambda context, record: reaches(record, context) and original(context, record)


def _without_asking(original: Callable[..., None]) -> Callable[..., None]:
    return lambda self, finished: finished(())


def _dated_ahead(original: Callable[..., None]) -> Callable[..., None]:
    def publish(self: Invalidator, request: Any, finished: Any, silent: Any) -> None:
        ahead = timestamp_at(self.turn.clock.max_skew_ms) if silent else 0
        name = marker_name(request.kind, request.namespace, request.argument)
        entries = self.markers.entries_for(name, self.turn.timestamp() + ahead)
        self.peers.announce(entries, request.level, request.timeout_ms, silent, lambda error, _: finished(error))

    return publish


def _no_offset(original: Callable[..., Any]) -> Callable[..., tuple[float, float]]:
    return lambda *_: (0.0, 0.0)


def _reached(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda *_: None


def _nothing(original: Callable[..., Any]) -> Callable[..., None]:
    return lambda *_: None


def _tagged_values(script: Script, at_s: float, count: int = 12, **given: Any) -> list[bytes]:
    """Write values with the tags a and b."""
    keys = [b"k%d" % number for number in range(count)]
    for step, key in enumerate(keys):
        script.set(at_s + step / 50, key=key, level=_ALL, tags=[b"a", b"b"], **given)
    return keys


def _invalidated(tag: bytes = b"a") -> Scenario:
    """All values are invalidated by a tag, and read at once and later."""
    script = Script.of(**_TAGGED)
    keys = _tagged_values(script, 0.5)
    script.at(1.5, OperationKind.INVALIDATE_TAG, key=b"", tag=tag)
    for step, key in enumerate(keys):
        script.get(2.0 + step / 20, key=key, level=_STRICT)
        script.get(4.0 + step / 20, key=key, level=_STRICT)
    return script.scenario(6.0)


def _invalidated_again() -> Scenario:
    """Values written after one invalidation are invalidated by the next."""
    script = Script.of(**_TAGGED)
    _tagged_values(script, 0.5)
    script.at(1.5, OperationKind.INVALIDATE_TAG, key=b"", tag=b"a")
    keys = _tagged_values(script, 3.0)
    script.at(4.0, OperationKind.INVALIDATE_TAG, key=b"", tag=b"a")
    for step, key in enumerate(keys):
        script.get(4.5 + step / 20, key=key, level=_STRICT)
    return script.scenario(6.0)


def _one_is_away(*, reset: bool = False) -> Scenario:
    """An owner is away while values are invalidated, and comes back with them after the sweep of the others."""
    script = Script.of(**_TAGGED)
    keys = _tagged_values(script, 0.5)
    *others, last = script.owners()
    script.part(1.2, 5.0, [last])
    for other in others if reset else []:
        script.fault(4.0, "reset", first=other, second=last)  # otherwise messages in flight would still arrive
    script.at(1.5, OperationKind.INVALIDATE_TAG, key=b"", tag=b"a")
    for step, key in enumerate(keys):
        script.get(8.0 + step / 20, key=key, level=_STRICT)
    return script.scenario(10.0)


def _late_writes() -> Scenario:
    """Writes to an owner are held up in the network until it has invalidated their tag and swept its store."""
    script = Script.of(**(_TAGGED | {"hint_settle_s": 4.0, "exchange_interval_s": 60.0}))
    owners = script.owners()
    script.hide(0.0, 12.0, 1, [owners[0]])
    script.cut(5.4, 6.4, [owners[0]], [owners[2]])
    for step, key in enumerate(script.keys_of(owners, 12)):
        script.set(5.5 + step / 500, key=key, tags=[b"a"])
    script.at(5.6, OperationKind.INVALIDATE_TAG, key=b"", client=1, tag=b"a")
    return script.scenario(12.0)


def _slow_fill(kind: OperationKind) -> Scenario:
    """A value is loaded while it is invalidated, or its key deleted, at another node."""
    script = Script.of(**_TAGGED)
    keys = [b"k%d" % number for number in range(6)]
    for step, key in enumerate(keys):
        script.at(0.5 + step / 50, OperationKind.FILL, key=key, value=b"fill %d" % step, tags=[b"a"], think_s=2.0)
        if kind is OperationKind.DELETE:
            script.set(1.2 + step / 50, key=key, client=1)
            script.at(1.5 + step / 50, kind, key=key, client=1)
        script.get(4.0 + step / 20, key=key, level=_STRICT)
    if kind is not OperationKind.DELETE:
        script.at(1.5, kind, key=b"", client=1, tag=b"a")
    return script.scenario(6.0)


def _author_apart() -> Scenario:
    """Values are invalidated at an owner that reaches nobody, and read at the two others."""
    script = Script.of(**_TAGGED)
    first, second, last = owners = script.owners()
    keys = script.keys_of(owners, 6)
    for step, key in enumerate(keys):
        script.set(0.5 + step / 50, key=key, level=_ALL, tags=[b"a"])
    script.part(1.0, 8.0, [last])
    script.hide(0.9, 8.0, 1, [first, second])
    script.at(1.2, OperationKind.INVALIDATE_TAG, key=b"", tag=b"a", client=1)
    for step, key in enumerate(keys):
        script.get(6.0 + step / 20, key=key, level=_STRICT)
    return script.scenario(9.0)


def _reader_apart() -> Scenario:
    """The coordinator of reads has not heard of an invalidation that the owner it asks knows of."""
    script = Script.of(**(_TAGGED | {"exchange_interval_s": 60.0}))
    first, second, last = owners = script.owners()
    keys = script.keys_of(owners, 6)
    for step, key in enumerate(keys):
        script.set(0.5 + step / 50, key=key, level=_ALL, tags=[b"a"])
    script.hide(0.9, 6.0, 1, [first])
    script.hide(0.9, 6.0, 0, [second, last])
    script.cut(1.0, 6.0, [last], [first])
    script.cut(1.0, 2.0, [second], [first])
    script.at(1.2, OperationKind.INVALIDATE_TAG, key=b"", tag=b"a", client=1)
    for step, key in enumerate(keys):
        script.get(1.9 + step / 50, key=key, level=_STRICT)
    return script.scenario(7.0)


def _derived() -> Scenario:
    """A client reads a value, and does a compare-and-set on its version after it was invalidated."""
    script = Script.of(**_TAGGED)
    keys = [b"k%d" % number for number in range(6)]
    for step, key in enumerate(keys):
        script.set(0.5 + step / 50, key=key, level=_ALL)
        script.set(0.8 + step / 50, key=key, level=_ALL, tags=[b"a"])
        script.get(1.1 + step / 50, key=key, level=_STRICT)
        value = b"from %d" % step
        script.at(2.5 + step / 50, OperationKind.SET_IF_VERSION, key=key, level=_STRICT, value=value)
    script.at(1.5, OperationKind.INVALIDATE_TAG, key=b"", tag=b"a")
    return script.scenario(4.0)


def _known_to_one() -> Scenario:
    """A version that one owner alone holds is invalidated while the other two, who hold another, do not reach it."""
    script = Script.of(**(_TAGGED | {"hint_settle_s": 4.0}))
    first, second, last = script.owners()
    script.part(1.0, 13.0, [last])
    script.hide(0.9, 9.0, 1, [first, second])
    script.set(1.5)
    script.set(2.0, client=1, level=1)
    script.get(5.0, client=1, level=1)
    script.hide(9.0, 13.0, 1, [last])
    script.at(10.0, OperationKind.INVALIDATE_VERSION, client=1)
    return script.scenario(14.0)


def _just_after(kind: OperationKind = OperationKind.SET) -> Scenario:
    """Keys are written just after a flush, while a member is unreachable."""
    script = Script.of(**_TAGGED)
    away, *others = script.owners()
    script.part(1.0, 6.0, [away])
    script.hide(0.5, 6.0, 0, [away])
    script.disconnect(1.1, away)
    script.at(4.0, OperationKind.FLUSH, key=b"")
    for number, key in enumerate(script.keys_of((*reversed(others), away), 6)):
        script.at(4.2 + number / 50, kind, key=key, value=b"after %d" % number)
    return script.scenario(6.0)


def _isolated_writer(offset_ms: int, delay_s: float) -> Scenario:
    """An isolated node with a skewed clock writes shortly before or after the other nodes invalidate."""
    script = Script.of(**_TAGGED)
    away, *others = owners = script.owners()
    script.fault(0.2, "clock_offset", node=away, offset_ms=offset_ms, duration_s=16.0)
    script.part(5.0, 11.0, [away])
    script.disconnect(5.1, away)
    script.hide(5.0, 11.0, 0, [away])
    script.hide(5.0, 11.0, 1, others)
    script.get(6.0, key=b"first")
    (key,) = script.keys_of(owners, 1)
    script.at(10.0, OperationKind.INVALIDATE_TAG, key=b"", tag=b"a")
    script.set(10.0 + delay_s, key=key, level=1, tags=[b"a"], client=1)
    script.get(15.0, key=key, level=_STRICT)
    return script.scenario(16.0)


def _fast_clock() -> Scenario:
    """A node with a fast clock writes values. Just afterwards, a node that has not seen them invalidates them."""
    script = Script.of(nodes=5, **_TAGGED)
    owners = script.owners()
    other = min(set(node_names(script.options)) - set(owners))
    script.fault(0.2, "clock_offset", node=owners[0], offset_ms=200, duration_s=9.0)
    script.hide(0.9, 9.0, 1, [*owners, other])
    for number, key in enumerate(script.keys_of(owners, 6)):
        script.set(1.0 + number / 2, key=key, level=_ALL, tags=[b"a"])
        script.at(1.05 + number / 2, OperationKind.INVALIDATE_TAG, key=b"", tag=b"a", client=1)
        script.get(1.2 + number / 2, key=key, level=_STRICT)
    return script.scenario(6.0)


def _many_tags(*, is_one_away: bool = False) -> Scenario:
    """More tags are invalidated than a node remembers. Values have the first of them, or an unrelated one."""
    script = Script.of(tag_epochs_limit=2, **_TAGGED)
    keys = _tagged_values(script, 0.5, 4)
    script.set(0.7, key=b"unrelated", level=_ALL, tags=[b"z"])
    if is_one_away:
        away = script.owners()[2]
        script.part(1.0, 14.0, [away])
        script.hide(0.0, 14.0, 1, [away])
        script.disconnect(13.0, away)
    # The first must be the oldest to be retired, even if the client tries an unreachable node for it.
    for at_s, tag in (1.5, b"a"), (3.2, b"c"), (3.4, b"d"), (3.6, b"e"):
        script.at(at_s, OperationKind.INVALIDATE_TAG, key=b"", tag=tag, client=1)
    for step, key in enumerate([*keys, b"unrelated"]):
        script.get(18.0 + step / 20, key=key, level=_STRICT)
    return script.scenario(19.0)


BUGS = (
    Bug(
        "invalidated tags are never retired", "I2",
        "a node remembers every invalidated tag, however many there are",
        (Patch(MarkerRetirement, "_begin_round", _nothing),), _many_tags,
    ),
    Bug(
        "too many tags invalidate unrelated values", "I1",
        "the oldest tags are folded into an epoch that covers every tagged value",
        (Patch(marker_retirement, "_has_room", _never),), _many_tags,
    ),
    Bug(
        "a node that missed retired tags keeps its values", "I3",
        "a node adopts its peers' watermarks without evicting what is below them",
        (Patch(Invalidation, "distrust", _never),), lambda: _many_tags(is_one_away=True),
    ),
    Bug(
        "an epoch is dated ahead", "I1",
        "while a member is unreachable, an invalidation covers the next half second of writes",
        (Patch(Invalidator, "_publish", _dated_ahead),), _just_after,
    ),
    Bug(
        "an unreachable fast clock is ignored", "I3",
        "an invalidation does not wait until it is later than the clock of a member that does not answer",
        (Patch(ClockWatch, "offset_bounds_ms", _no_offset),), lambda: _isolated_writer(200, -0.05),
    ),
    Bug(
        "an unreachable slow clock is ignored", "I1",
        "an invalidation is acknowledged while it is still in the future for a member that does not answer",
        (Patch(ClockWatch, "offset_bounds_ms", _no_offset),), lambda: _isolated_writer(-200, 0.15),
    ),
    Bug(
        "the sweep forgets partitions", "I3",
        "a sweep passes by every other partition, and takes the store for swept",
        (Patch(Invalidation, "_sweep_entries", _every_other),), _invalidated,
    ),
    Bug(
        "epochs do not judge what comes in", "I3",
        "once a store is swept, what is written or merged is not held against the epochs",
        (Patch(Engine, "put", _unjudged), Patch(Engine, "merge", _unjudged)), _late_writes,
    ),
    Bug(
        "epochs merge by minimum", "I3",
        "of two epochs of a tag the earlier one counts",
        (Patch(Markers, "raise_to", _minimum),), _invalidated_again,
    ),
    Bug(
        "an epoch retires early", "I3",
        "an epoch is forgotten after a second",
        (Patch(MarkerKeeper, "_is_expired", _soon_over),), _one_is_away,
    ),
    Bug(
        "a fill is dated when it is written", "I3",
        "a fill has the time of its write, and not that of the miss it began with",
        (Patch(operations, "parse_fill", _now),), lambda: _slow_fill(OperationKind.INVALIDATE_TAG),
    ),
    Bug(
        "a fill is a write like any other", "I3",
        "a fill is stored whatever happened to its key meanwhile, with the time of its write, and yields to nothing",
        (
            Patch(operations, "parse_fill", _now), Patch(operations, "may_fill", _always),
            Patch(kernel, "fills_yield", _never),
        ), lambda: _slow_fill(OperationKind.DELETE),
    ),
    Bug(
        "only the first tag counts", "I3",
        "only the first tag of a value invalidates it",
        (Patch(_NamespaceMarkers, "newest_for_block", _first_tag),), lambda: _invalidated(b"b"),
    ),
    Bug(
        "an invalidation is acknowledged at once", "I3",
        "an invalidation is acknowledged at any level when its own node has it",
        (Patch(LevelCheck, "lacking", _reached),), _author_apart,
    ),
    Bug(
        "a quorum read ignores what others know", "I3",
        "a coordinator does not pull the catalogue changes that a replica's reply announces",
        (Patch(CatalogueSync, "is_behind", _never),), _reader_apart,
    ),
    Bug(
        "an ended value has a version still", "I3",
        "a write on condition of a version is applied although the value was invalidated, if nothing was written since",
        (Patch(operations, "current", _whatever_is_there),), _derived,
    ),
    Bug(
        "only known versions are invalidated", "I3",
        "a version is not invalidated by a coordinator that has something else and has never seen it",
        (Patch(operations, "may_end", _if_known),), _known_to_one,
    ),
    Bug(
        "a lock is given that is over", "I3",
        "a condition holds for a write that an epoch from the future has invalidated already",
        (Patch(Invalidator, "_publish", _dated_ahead), Patch(Invalidation, "is_invalid_on_write", _never)),
        lambda: _just_after(OperationKind.SET_IF_ABSENT),
    ),
    Bug(
        "an epoch is dated by one clock", "I3",
        "an invalidation does not ask the members for their clocks",
        (Patch(CatalogueSync, "poll_clocks", _without_asking),), _fast_clock,
    ),
    Bug(
        "catalogues are never compared", "I2",
        "a change that a push did not bring is never pulled",
        (Patch(CatalogueSync, "_send_pull", _nothing),), lambda: _one_is_away(reset=True),
    ),
)  # fmt: skip
"""Bugs in invalidation."""
