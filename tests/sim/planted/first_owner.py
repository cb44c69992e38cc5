"""Planted bugs in the rules that save hops: answers by the first owner, held acknowledgements and bulk writes."""

from collections.abc import Callable
from typing import Any

import attrs

from dynacache.common.wire.messages import DONE, TOUCH, WRITE_ACK
from dynacache.core.coordinator.dispatch import many
from dynacache.core.coordinator.read.reader import Reader
from dynacache.core.coordinator.request.parse import Request
from dynacache.core.coordinator.transaction import checked_writes, mutations, read_policy
from dynacache.core.coordinator.transaction.missed_writes import Fate
from dynacache.core.coordinator.write import replica
from dynacache.core.coordinator.write.group import WriteGroup
from dynacache.core.coordinator.write.quorum import Quorum
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.routes import Route
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from sim.scenario.draws import Draws
from sim.workload import carried_ttls
from tests.sim.planted.bug import Bug, Patch


def _any_quorum(original: Callable[..., None]) -> Callable[..., None]:
    def init(self: Quorum, *given: Any) -> None:
        original(self, *given)
        self.first = None

    return init


def _through_the_second() -> Scenario:
    """The second owner coordinates a write, and the third answers sooner than the first."""
    script = Script.of(stray_share=0.5)
    script.fault(12.0, "delay", node=script.owners()[0], extra_s=0.04, duration_s=2.0)
    script.set(13.0, owner=1)
    return script.scenario()


def _drained_is_first(original: Callable[..., None]) -> Callable[..., None]:
    def init(self: Quorum, cluster: ClusterView, route: Route, level: int) -> None:
        original(self, cluster, attrs.evolve(route, first=route.readers[0]), level)

    return init


def _during_a_drain() -> Scenario:
    """The third owner coordinates a write, and the drained one answers sooner than the second."""
    script = Script.of(stray_share=0.5)
    first, second, _ = script.owners()
    script.fault(11.0, "drain", node=first, duration_s=5.0)
    script.fault(12.0, "delay", node=second, extra_s=0.04, duration_s=2.0)
    script.set(13.0, owner=2)
    return script.scenario()


def _evicted_by_the_first() -> Scenario:
    """The first owner of some hot keys is short of memory for a moment, and the others keep them."""
    script = Script.of(storage_limit_bytes=2_000_000, partition_count=16, hot_keys=12)
    owners = script.owners()
    for index, key in enumerate(script.keys_of(owners, 12)):
        script.set(0.2 + index / 20, key=key, size=40_000)
        for step in range(14):
            script.get(1.0 + step + index / 100, key=key, level=1, full=False)
    script.fault(10.2, "memory", node=owners[0], limit_bytes=200_000, duration_s=3.0)
    return script.scenario()


def _count_the_held(original: Callable[..., None]) -> Callable[..., None]:
    def start(self: WriteGroup) -> None:
        original(self)
        for held in [each for each, node_id in self.waiting.items() if node_id not in self.prompt]:
            self.replied(held, (WRITE_ACK, self.request_id, 0, None))

    return start


def _lost_on_the_way() -> Scenario:
    """A busy coordinator's messages are delayed, and then it loses its memory."""
    script = Script.of(direct_writes=False)
    first, *others = script.owners()
    for at_s in (0.3, 0.5, 1.05):  # Only a turn with several writes has held acknowledgements.
        script.fault(at_s - 0.005, "pause", node=first, duration_s=0.05)
        for client, key in enumerate(script.keys_of(script.owners(), 2)):
            script.set(at_s, key=key, client=client)
    script.cut(1.0, 9.0, [first], others)
    script.fault(1.3, "crash", node=first, down_s=10.0)
    return script.scenario(14.0)


def _no_failures(original: Callable[..., bool]) -> Callable[..., bool]:
    return lambda self, connection, message: original(self, connection, (DONE, message[1], True))


def _bulk_without_a_quorum() -> Scenario:
    """The coordinator reaches no other owner, and refuses the write."""
    script = Script.of(many_share=0.5)
    first, *_ = script.owners()
    script.part(1.0, 9.0, [first])
    script.disconnect(1.1, first)
    script.set(1.5, many=True)
    return script.scenario(11.0)


def _touch_alone(original: Callable[..., bool]) -> Callable[..., bool]:
    def must_read(request: Request, route: Route, cluster: ClusterView) -> bool:
        trusts_itself = request.operation == TOUCH and route.leads and not cluster.is_lagging
        return not trusts_itself and original(request, route, cluster)

    return must_read


def _touched_after_a_missed_set() -> Scenario:
    """The second owner overwrites a counter, and neither that write nor its report reaches the first."""
    script = Script.of(ttls_in_faults=True)
    first, second, _ = script.owners()
    script.at(2.0, OperationKind.INCREMENT, delta=1)
    script.cut(3.0, 6.0, [second], [first])
    script.set(3.1, owner=1)
    script.at(3.8, OperationKind.TOUCH, ttl_s=1.0)
    return script.scenario(8.0)


def _incremented_after_a_missed_set() -> Scenario:
    script = Script.of(carried_ttls=True)
    script.between(3.0, 6.0, ["n2"], ["n1"])
    script.operations += carried_ttls.draw(script.options, Draws(1), script.faults)
    return script.scenario(8.0)


def _keep_the_expiry(original: Callable[..., Any]) -> Callable[..., Any]:
    def perform(self: mutations.Mutations, update: Any, *given: Any, **named: Any) -> Any:
        if update.request.operation == TOUCH:
            *call, terms = given
            given = (*call, attrs.evolve(terms, expire_ms=update.view.expire_ms))
        return original(self, update, *given, **named)

    return perform


def _touched_after_an_addition() -> Scenario:
    script = Script.of(ttls_in_faults=True)
    script.call(2.0, "set.add", [b"u1"])
    script.at(2.1, OperationKind.TOUCH, ttl_s=1.0)
    return script.scenario()


BUGS = (
    Bug(
        "replicas do not check a TTL change", "I3",
        "an increment's TTL is acknowledged by a replica whose newer value it does not cover",
        (Patch(replica, "find_ttl_conflict", lambda original: lambda *_: None),), _incremented_after_a_missed_set,
        lambda scenario: scenario.options.carried_ttls,
    ),
    Bug(
        "a missed delete is reported only with a TTL", "I1",
        "a replica acknowledges a plain increment that a delete, which its coordinator missed, has superseded",
        (Patch(replica, "find_missed_overwrite", lambda original: lambda *_: None),), _incremented_after_a_missed_set,
        lambda scenario: scenario.options.carried_ttls,
    ),
    Bug(
        "a lost increment is not applied again", "I1",
        "an increment with a TTL is acknowledged although a delete that its coordinator missed has superseded it",
        (Patch(checked_writes, "fate_of", lambda original: lambda *_: Fate.KEPT),), _incremented_after_a_missed_set,
        lambda scenario: scenario.options.carried_ttls,
    ),
    Bug(
        "a first owner touches without a read", "I3",
        "a first owner changes the TTL of a version that a missed write has replaced",
        (Patch(read_policy, "_must_read", _touch_alone),), _touched_after_a_missed_set,
        lambda scenario: scenario.options.ttls_in_faults,
    ),
    Bug(
        "a touch changes nothing", "I3",
        "a collection keeps its expiry after an acknowledged change of its TTL",
        (Patch(mutations.Mutations, "_perform", _keep_the_expiry),), _touched_after_an_addition,
        lambda scenario: scenario.options.ttls_in_faults,
    ),
    Bug(
        "a held acknowledgement is taken for granted", "I1",
        "a replica that may delay its acknowledgement is counted before it has answered",
        (Patch(WriteGroup, "start", _count_the_held),), _lost_on_the_way,
    ),
    Bug(
        "a bulk write hides its failures", "I21",
        "the reply to a WRITE_MANY lists no key that failed",
        (Patch(many.ManyReplies, "replied", _no_failures),), _bulk_without_a_quorum,
        lambda scenario: scenario.options.many_share > 0,
    ),
    Bug(
        "an evicted key is missed alone", "I23",
        "a first owner answers a miss alone although it remembers evicting the key",
        (Patch(Reader, "misses_alone", lambda original: lambda self, route, partition, key: route.leads),),
        _evicted_by_the_first, lambda scenario: scenario.options.hot_keys > 0,
    ),
    Bug(
        "the first owner is not awaited", "I24",
        "a write at quorum is acknowledged by any two owners",
        (Patch(Quorum, "__init__", _any_quorum), Patch(Quorum, "rank", lambda original: lambda *_: None)),
        _through_the_second,
        lambda scenario: scenario.options.stray_share > 0,
    ),
    Bug(
        "a drained owner is awaited", "I24",
        "a write waits for a drained first owner, while the second serves the reads",
        (Patch(Quorum, "__init__", _drained_is_first),), _during_a_drain,
        lambda scenario: scenario.options.stray_share > 0,
    ),
)  # fmt: skip
