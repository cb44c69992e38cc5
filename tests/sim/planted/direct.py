"""Planted bugs in the direct write, in relayed gets, and in their promotions."""

from collections.abc import Callable
from functools import partial
from typing import Any

from dynacache.common.wire import requests, rows
from dynacache.common.wire.messages import SET
from dynacache.common.wire.peers import Write
from dynacache.core.coordinator.request.relayed import Relayed
from dynacache.core.node.direct.additions import Additions
from dynacache.core.node.direct.promotion import PendingFlight
from dynacache.core.node.direct.replica import DirectReplica
from dynacache.core.node.direct.set_groups import Rule, SetGroups
from dynacache.core.persistence.core import PersistentNode
from dynacache.core.runtime.in_flight import Pending, Promotion
from dynacache.types import Level
from sim.directed.promotions import FLIGHTS, GETS, steady
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from sim.workload import carried_ttls
from tests.sim.planted.bug import Bug, Patch

_SEED = 1


def _any_quorum(original: Callable[..., bool]) -> Callable[..., bool]:
    return lambda self, waiting: sum(peer in waiting for peer in self.peers) <= self.spare_count


def _through_the_second() -> Scenario:
    """The second owner coordinates a set, and the third answers sooner than the first."""
    script = steady(_SEED)
    script.fault(12.0, "delay", node=script.owners()[0], extra_s=0.04, duration_s=2.0)
    script.set(13.0, owner=1, plain=True)
    return script.scenario()


def _without_tags(original: Callable[..., bool]) -> Callable[..., bool]:
    return lambda self, run, message: original(self, run, message[: requests.position(SET, "tags")])


def _tagged_and_invalidated() -> Scenario:
    script = steady(_SEED)
    script.set(2.5, tags=[b"a"], plain=True)
    script.at(3.0, OperationKind.INVALIDATE_TAG, key=b"", tag=b"a")
    script.get(4.0, level=Level.STRICT_QUORUM.value)
    return script.scenario()


def _without_records(original: Callable[..., bool]) -> Callable[..., bool]:
    def take_write(self: DirectReplica, connection: int, message: Any) -> bool:
        emptied = list(message)
        emptied[rows.position(Write, "payload")] = []
        return original(self, connection, emptied)

    return take_write


def _replicated_and_lost() -> Scenario:
    script = steady(_SEED)
    script.fault(2.1, "crash", node=script.owners()[0], down_s=1.0)
    return script.scenario()


def _stalled_disks() -> Scenario:
    """All disks stall while sets go on, and then all machines lose power."""
    script = steady(_SEED, fsync="everysec")
    for node in script.owners():
        script.fault(2.2, "disk_slow", node=node, extra_s=20.0, duration_s=5.0)
    for step in range(16):
        script.set(2.5 + step / 4, plain=True)
    script.fault(6.5, "power", down_s=1.0)
    return script.scenario(9.0)


def _without_transaction(original: Callable[..., Any]) -> Callable[..., Any]:
    def transaction_of(self: Additions, additions: Any) -> Any:
        _, answer = original(self, additions)
        return None, answer

    return transaction_of


def _incremented_after_a_missed_delete() -> Scenario:
    """The first owner has not yet noticed that its link to the second is broken."""
    script = steady(_SEED, carried_ttls=True, replica_timeout_ms=50)
    owners = script.owners()
    (key,) = script.keys_of(owners, 1, carried_ttls.KEY_PREFIX)
    script.at(2.5, OperationKind.INCREMENT, key, delta=1)
    script.between(3.0, 6.0, [owners[0]], [owners[1]])
    script.at(3.01, OperationKind.DELETE, key, owner=1)
    script.at(3.1, OperationKind.INCREMENT, key, delta=2)
    return script.scenario(8.0)


def _forgets_peers(broken: Promotion, original: Callable[..., Any]) -> Callable[..., Any]:
    def as_group(self: PendingFlight, cause: Promotion) -> Any:
        if cause is broken:
            self.flight.waiting.clear()
        return original(self, cause)

    return as_group


def _keeps_its_place(original: Callable[..., None]) -> Callable[..., None]:
    return lambda self, is_suspect: self._as_group(Promotion.MISSED_INVALIDATION).distrust(is_suspect)


def _forgets_get(broken: Promotion, original: Callable[..., Pending]) -> Callable[..., Pending]:
    def promoted(self: Relayed, cause: Promotion) -> Pending:
        request = original(self, cause)
        if cause is not broken:
            return request
        forgotten = self.forwarder.in_flight.pending[self.request_id] = Pending()
        return forgotten

    return promoted


def _writes_directly(scenario: Scenario) -> bool:
    return scenario.options.direct_writes


def _has_loop(scenario: Scenario) -> bool:
    return scenario.options.compiled_loop


BUGS = (
    Bug(
        "a flight waits for nobody", "I1",
        "a direct set is answered before any replica has acknowledged it",
        (Patch(Rule, "is_met", lambda _: lambda self, waiting: True),),
        partial(FLIGHTS[Promotion.SLOW_PEER], _SEED), _writes_directly,
    ),
    Bug(
        "a flight does not wait for the first owner", "I24",
        "any quorum answers a direct set",
        (Patch(Rule, "is_met", _any_quorum),), _through_the_second, _writes_directly,
    ),
    Bug(
        "a direct addition is not corrected", "I1",
        "a promoted flight has no transaction for its increment, so a replica's report of a missed delete is ignored",
        (Patch(Additions, "_transaction_of", _without_transaction),),
        _incremented_after_a_missed_delete, _writes_directly,
    ),
    Bug(
        "a direct set loses its tags", "I3",
        "the direct write stores a value without its tags",
        (Patch(SetGroups, "_add_set", _without_tags),), _tagged_and_invalidated, _writes_directly,
    ),
    Bug(
        "acknowledged between turns and not stored", "I1",
        "a replica acknowledges a write without a turn, and merges none of its records",
        (Patch(DirectReplica, "_take_write", _without_records),), _replicated_and_lost, _has_loop,
    ),
    Bug(
        "the direct write ignores a slow disk", "I22",
        "sets are acknowledged between turns although a sync is overdue",
        (Patch(PersistentNode, "takes_writes_until_s", lambda _: lambda self, now_s: now_s + 1.0),),
        _stalled_disks, lambda scenario: bool(scenario.options.fsync),
    ),
    *(
        Bug(
            f"a flight succeeds after {cause.value}", "I1",
            "its promotion takes the missing acknowledgements for granted",
            (Patch(PendingFlight, "_as_group", partial(_forgets_peers, cause)),),
            partial(scenario, _SEED), _writes_directly,
        )
        for cause, scenario in FLIGHTS.items() if cause is not Promotion.MISSED_INVALIDATION
    ),
    Bug(
        "a flight stays after a missed invalidation", "P10",
        "its promotion makes a group that does not take its place",
        (Patch(PendingFlight, "distrust", _keeps_its_place),),
        partial(FLIGHTS[Promotion.MISSED_INVALIDATION], _SEED), _writes_directly,
    ),
    *(
        Bug(
            f"a relayed get is dropped after {cause.value}", "I26",
            "its promotion leaves a request that nothing answers",
            (Patch(Relayed, "promoted", partial(_forgets_get, cause)),), partial(GETS[cause], _SEED), _has_loop,
        )
        for cause in (Promotion.REPLY, Promotion.LOST_LINK, Promotion.STALE_TABLE, Promotion.REVIEW)
    ),
)  # fmt: skip
"""Bugs on the paths that bypass a turn."""
