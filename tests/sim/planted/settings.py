"""Planted bugs in the namespace settings for concurrent writes, default levels and compression."""

from collections.abc import Callable
from typing import Any

from dynacache.common.namespaces.settings import NamespaceSettings
from dynacache.common.versioning.kernel import FILL, Version
from dynacache.common.versioning.layout import KIND_AT
from dynacache.core.coordinator.read.operation import ReadOperation
from dynacache.core.coordinator.write.writer import PlainSet, Writer
from dynacache.core.storage import engine
from dynacache.core.versioning.records import last_write_wins, packed
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from tests.sim.planted.bug import Bug, Patch

_ALL = 4


def _backwards(original: Callable[..., Any]) -> Callable[..., Any]:
    def order(dot: Any, version: Version) -> tuple[bool, int, Any]:
        return not version.flags & FILL, -version.time, dot

    return order


def _uncounted(original: Callable[..., bool]) -> Callable[..., bool]:
    def join(self: ReadOperation, record: bytes) -> bool:
        merged = record if self.merged is None else packed.merge(self.merged, record)
        keeps_newest = self.local.store.keeps_newest
        if merged[KIND_AT] == packed.MANY and keeps_newest is not None and keeps_newest(self.key):
            merged, _ = last_write_wins.keep_newest(merged)
        self.merged = merged
        return True

    return join


def _all_kept(original: Callable[..., Any]) -> Callable[[bytes], tuple[bytes, int]]:
    return lambda record: (record, 0)


def _without_levels(original: Callable[..., None]) -> Callable[..., None]:
    def derive(self: NamespaceSettings) -> None:
        original(self)
        object.__setattr__(self, "read_level", 0)
        object.__setattr__(self, "write_level", 0)

    return derive


def _unmarked(original: Callable[..., None]) -> Callable[..., None]:
    def write(self: Writer, connection: int, plain: PlainSet, *given: Any) -> None:
        rid, key, partition, route, flags, *rest = plain
        original(self, connection, (rid, key, partition, route, flags & ~packed.COMPRESSED, *rest), *given)

    return write


def _configured(drawn_with: dict[str, Any], **settings: Any) -> Script:
    """Start a scenario with settings for the default namespace, whose replicas differ for a while after a
    partition.

    ``drawn_with`` holds the options that a seed needs to draw such settings.
    """
    slow = {"hint_settle_s": 17.0, "exchange_interval_s": 30.0, "drain_limit_s": 20.0, "client_timeout_s": 5.0}
    script = Script.of(**slow, **drawn_with)
    script.at(0.3, OperationKind.CONFIGURE, key=b"", level=_ALL, settings=settings)
    return script


def _apart(kind: OperationKind, read_s: float = 0.0, **given: Any) -> Scenario:
    """An owner is isolated. A key is written elsewhere and then there, and the replicas merge, optionally by a read."""
    script = _configured({"last_write_wins": True}, mode="last_write_wins")
    first, *others = script.owners()
    if kind is not OperationKind.INCREMENT:  # two cells must first meet in a merge
        script.at(0.5, kind, client=1, **given)
    script.part(1.5, 10.0, [first])
    script.hide(1.5, 10.0, 0, [first])
    script.hide(1.5, 10.0, 1, others)
    script.disconnect(1.5, first)
    script.at(3.0, kind, client=0, **given)
    script.at(5.0, kind, client=1, level=1, **given)
    if read_s:
        script.get(read_s, client=1, level=_ALL)
    return script.scenario(13.0)


def _level_unnamed() -> Scenario:
    script = _configured({"unnamed_share": 0.1}, default_read_level="all", default_write_level="all")
    script.set(1.0, level=0)
    script.get(1.5, level=0)
    return script.scenario()


def _large() -> Scenario:
    script = Script.of(compressing=True, direct_writes=False)
    script.at(0.3, OperationKind.CONFIGURE, key=b"", level=_ALL, settings={"compression": "zstandard"})
    for step in range(4):
        script.at(1.0 + step / 5, OperationKind.SET, size=4_000)
    script.get(2.0)
    return script.scenario()


def _last_write_wins(scenario: Scenario) -> bool:
    return scenario.options.last_write_wins


BUGS = (
    Bug(
        "the first write wins", "I14",
        "of concurrent values the oldest is kept where the last write should win",
        (Patch(last_write_wins, "_order", _backwards),), lambda: _apart(OperationKind.SET), _last_write_wins,
    ),
    Bug(
        "what a read leaves out is not counted", "I1",
        "a read that meets concurrent values where the last write wins repairs the others, and nobody counts the loss",
        (Patch(ReadOperation, "_merge", _uncounted),), lambda: _apart(OperationKind.SET, 12.0), _last_write_wins,
    ),
    Bug(
        "the last increment wins", "I14",
        "where the last write wins, what several nodes have added to a counter competes as well",
        (Patch(last_write_wins, "COUNTER", lambda original: original + 1),),
        lambda: _apart(OperationKind.INCREMENT, delta=1),
        _last_write_wins,
    ),
    Bug(
        "siblings stay where the last write wins", "I4",
        "a store keeps all concurrent values, whatever the mode of their namespace",
        (Patch(engine, "keep_newest", _all_kept),), lambda: _apart(OperationKind.SET), _last_write_wins,
    ),
    Bug(
        "levels of namespaces are ignored", "I19",
        "a request that names no level is served at that of the node's configuration",
        (Patch(NamespaceSettings, "__attrs_post_init__", _without_levels),), _level_unnamed,
        lambda scenario: scenario.options.unnamed_share > 0,
    ),
    Bug(
        "a compressed value is not marked", "I1",
        "a node stores a compressed value as if it were the value itself",
        (Patch(Writer, "set", _unmarked),), _large, lambda scenario: scenario.options.compressing,
    ),
)  # fmt: skip
"""Bugs in namespace settings other than TTLs and memory."""
