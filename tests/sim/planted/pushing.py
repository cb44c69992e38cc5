"""Planted bugs in the near cache, client tracking, bounded reads and pub/sub."""

import math
from collections.abc import Callable
from typing import Any, Final

import attrs

from dynacache.client.channels import Listening
from dynacache.client.near import Heartbeat, NearStore
from dynacache.client.near_prefixes import InvalidatedPrefixes
from dynacache.client.routing.spreading import Spreader
from dynacache.common.wire.metadata import META_NEAR_GRANT
from dynacache.core.coordinator.push.change_log import ChangeLog
from dynacache.core.node.services.push import Push
from dynacache.core.redis.tracking.feed import Feed
from dynacache.core.storage.changes import Cause
from sim.directed.script import Script
from sim.faults.draw import node_names, reader_names
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from tests.sim.planted.bug import Bug, Patch


def _returns(value: object) -> Callable[[Any], Callable[..., object]]:
    return lambda original: lambda *_: value


def _reversed(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda *arguments: original(*arguments)[::-1]


def _unchecked(original: Callable[..., Any]) -> Callable[..., Any]:
    def begin(self: Spreader, calls: Any, now_s: float, **options: bool) -> Any:
        return [attrs.evolve(trial, expected=None) for trial in original(self, calls, 0.0, **options)]

    return begin


def _writes_only(original: Callable[..., None]) -> Callable[..., None]:
    return lambda *given: None if given[-1] is Cause.INVALIDATE else original(*given)


def _endless_heartbeats(original: Callable[..., None]) -> Callable[..., None]:
    def take(self: NearStore, item: Any) -> None:
        original(self, attrs.evolve(item, asked_s=math.inf) if isinstance(item, Heartbeat) else item)

    return take


def _first_witness_only(original: Callable[..., None]) -> Callable[..., None]:
    def keep(self: NearStore, key: bytes, reply: Any, fill: Any) -> None:
        names, *terms = reply[-1][META_NEAR_GRANT]
        original(self, key, [*reply[:-1], {META_NEAR_GRANT: [names[:1], *terms]}], fill)

    return keep


def _hide(script: Script, begin_s: float, end_s: float, nodes: list[str]) -> None:
    script.between(begin_s, end_s, list(reader_names(script.options)), nodes)


def _out_of_contact() -> Scenario:
    """A key is overwritten while the reader reaches no node."""
    script = Script.of(near_staleness_s=1.0)
    script.set(0.2, level=3)
    _hide(script, 2.0, 9.0, list(node_names(script.options)))
    script.set(2.5, level=3)
    return script.scenario(9.0)


def _tag_invalidated() -> Scenario:
    """A value that the reader holds is invalidated by its tag."""
    script = Script.of(near_staleness_s=0.5)
    script.set(0.2, level=3, tags=[b"t"])
    script.at(3.0, OperationKind.INVALIDATE_TAG, key=b"", level=4, namespace=b"", tag=b"t")
    return script.scenario(6.0)


def _pattern_invalidated() -> Scenario:
    """A value that the reader holds is invalidated by a pattern."""
    script = Script.of(near_staleness_s=0.5)
    script.set(0.2, level=3)
    script.at(3.0, OperationKind.INVALIDATE_PATTERN, key=b"", level=4, namespace=b"", pattern=b"k*")
    return script.scenario(6.0)


def _first_owner_bypassed() -> Scenario:
    """A key is overwritten without its first owner, which still answers the reader's polls."""
    script = Script.of(near_staleness_s=1.0)
    first = script.owners()[0]
    script.set(0.2, level=4)
    script.part(2.0, 10.0, [first])
    script.hide(2.0, 10.0, 0, [first])
    script.set(5.0, level=3)
    return script.scenario(10.0)


def _witnesses_restarted() -> Scenario:
    """A key is overwritten while the reader is away, and then each node restarts empty, without its change log."""
    script = Script.of(near_staleness_s=20.0)
    nodes = list(node_names(script.options))
    script.set(0.2, level=4)
    _hide(script, 2.0, 11.0, nodes)
    script.set(2.2, level=4)
    for index, node in enumerate(nodes):
        script.fault(2.5 + 3 * index, "crash", node=node, down_s=0.2)
    return script.scenario(24.0)


def _isolated_replica() -> Scenario:
    """The reader reaches an owner that the others do not."""
    script = Script.of(near_staleness_s=1.0)
    script.set(0.2, level=4)
    script.part(2.0, 9.0, [script.owners()[2]])
    script.set(2.5, level=3)
    return script.scenario(9.0)


def _each_node_hidden() -> Scenario:
    """The reader loses each node in turn, so it publishes elsewhere while messages wait there."""
    script = Script.of(near_staleness_s=1.0)
    for index, node in enumerate(node_names(script.options)):
        _hide(script, 3.9 + 9 * index, 7.9 + 9 * index, [node])
    return script.scenario(32.0)


def _tracking_node_isolated() -> Scenario:
    """A key is overwritten while the node of a tracked client reaches no other."""
    script = Script.of(tracked_clients=3)
    script.set(0.2, level=4)
    script.part(2.0, 7.0, [script.owners()[2]])
    script.set(2.5, level=3)
    return script.scenario(7.0)


def _has_reader(scenario: Scenario) -> bool:
    return bool(scenario.options.near_staleness_s)


BUGS: Final = (
    Bug(
        "near cache needs no heartbeat", "I12",
        "entries are served for as long as no invalidation arrives",
        (Patch(NearStore, "take", _endless_heartbeats),), _out_of_contact, _has_reader,
    ),
    Bug(
        "near cache needs one witness", "I12",
        "an entry depends only on the heartbeats and reports of the node that coordinated its read",
        (Patch(NearStore, "_keep", _first_witness_only),), _first_owner_bypassed, _has_reader,
    ),
    Bug(
        "near cache ignores a loss", "I12",
        "entries outlive a restart of their witnesses, whose unreported changes are lost",
        (Patch(NearStore, "_lose", _returns(None)),), _witnesses_restarted, _has_reader,
    ),
    Bug(
        "near cache ignores prefixes", "I12",
        "a hit does not check the invalidated prefixes, and no node reports the keys that it sweeps",
        (Patch(InvalidatedPrefixes, "cover", _returns(False)), Patch(Push, "_changed", _writes_only)),
        _pattern_invalidated, _has_reader,
    ),
    Bug(
        "invalidations are not pushed", "I12",
        "a node logs changes of keys for near caches, but not tags, patterns and flushes",
        (Patch(ChangeLog, "catalogue_changed", _returns(None)), Patch(Push, "_changed", _writes_only)),
        _tag_invalidated, _has_reader,
    ),
    Bug(
        "tracking needs no heartbeat", "I12",
        "a node that hears from no other member lets its Redis clients keep their local caches",
        (Patch(Feed, "check", _returns(None)),), _tracking_node_isolated,
        lambda scenario: bool(scenario.options.tracked_clients),
    ),
    Bug(
        "any replica's answer is fresh enough", "I12",
        "a read with max_staleness returns whatever one replica holds",
        (Patch(Spreader, "begin", _unchecked),), _isolated_replica, _has_reader,
    ),
    Bug(
        "waiting messages are reversed", "I17",
        "a subscriber delivers the messages that have waited at a node in reverse order",
        (Patch(Listening, "items", _reversed),), _each_node_hidden, _has_reader,
    ),
)  # fmt: skip
