"""Planted bugs in repair, state transfer, eviction and Merkle trees.

The scenarios are scaled down: hints last three seconds and tombstones nine, so an outage that outlasts both fits
into twenty.
"""

from collections.abc import Callable
from typing import Any

from dynacache.core.coordinator.read.replica_reads import ReplicaReads
from dynacache.core.node.health.lost_coordinators import LostCoordinators
from dynacache.core.node.health.quarantine import Quarantine
from dynacache.core.repair.anti_entropy.context import AntiEntropyContext
from dynacache.core.repair.anti_entropy.core import AntiEntropy
from dynacache.core.repair.anti_entropy.responder import Responder
from dynacache.core.repair.hints.replay import HintReplay
from dynacache.core.storage.eviction.ghosts import Ghosts
from dynacache.core.versioning.records import packed
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from tests.sim.planted.bug import Bug, Patch

_SCALED: dict[str, Any] = {
    "hint_lifetime_ms": 3_000,
    "hint_settle_s": 1.0,
    "longest_timeout_ms": 5_000,
    "tombstone_grace_ms": 1,
    "exchange_interval_s": 1.0,
    "confirm_s": 0.2,
    "young_ms": 500,
    "transfer_patience_s": 1.0,
    "hints_wait_s": 2.0,
}


def _nothing(original: Callable[..., Any]) -> Callable[..., None]:
    return lambda *_: None


def _true(original: Callable[..., Any]) -> Callable[..., bool]:
    return lambda *_: True


def _whole(original: Callable[..., Any]) -> Callable[..., bytes]:
    return lambda record, time: record


def _none_excluded(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda self, view: self.engine.warming & self.engine.stale & view.shared & view.warming


def _away_too_long() -> Scenario:
    """An owner is down while a value is deleted and its tombstones expire."""
    script = Script.of(**_SCALED)
    last = script.owners()[2]
    script.set(0.5, level=4)
    script.part(1.0, 24.0, [last])
    script.at(2.0, OperationKind.DELETE)
    return script.scenario(26.0)


def _late_hint() -> Scenario:
    """A fallback node keeps a hint, and is unreachable until the key has been deleted and its tombstones have
    expired.
    """
    script = Script.of(nodes=5, **_SCALED)
    owners = script.owners()
    fallbacks = [name for name in ("n1", "n2", "n3", "n4", "n5") if name not in owners]
    script.part(1.0, 6.0, [owners[2]])
    for step in range(12):
        script.set(1.5 + step / 4)
    script.part(4.6, 26.0, fallbacks)
    script.at(7.5, OperationKind.DELETE, level=3)  # the returning owner may be stale, and then does not count
    return script.scenario(30.0)


def _only_hints() -> Scenario:
    """A client reaches only the fallback nodes, which are cut off from the owners for longer than hints last."""
    script = Script.of(nodes=5, hint_lifetime_ms=3_000, hint_settle_s=1.0)
    owners = list(script.owners())
    script.part(1.0, 22.0, owners)
    script.hide(1.0, 22.0, 0, owners)
    script.set(12.0)
    return script.scenario(26.0)


def _reads_while_filled() -> Scenario:
    """One owner missed writes for longer than hints last, and another lost its memory. Strict reads ask these two."""
    script = Script.of(hint_settle_s=40.0, exchange_interval_s=60.0)
    first, second, last = owners = script.owners()
    script.part(1.0, 9.0, [last])
    script.fault(4.5, "crash", node=first, down_s=0.5)
    script.part(9.2, 14.0, [second])
    script.hide(9.1, 15.0, 0, [first, second])
    for step, key in enumerate(script.keys_of(owners, 12)):
        script.set(2.0 + step / 20, level=3, key=key)
        script.get(9.5 + step / 10, level=3, key=key)
    return script.scenario(16.0)


def _absent(original: Callable[..., Any]) -> Callable[..., Any]:
    def answer(self: ReplicaReads, key: Any, prefix: Any) -> Any:
        answer = original(self, key, prefix)
        return None if answer is False else answer

    return answer


def _no_room_for_hints() -> Scenario:
    """One owner misses more writes than there is room for hints."""
    script = Script.of(hint_target_limit_count=1, hint_settle_s=1.0, drain_limit_s=30.0)
    owners = script.owners()
    script.part(1.0, 9.0, [owners[2]])
    for step, key in enumerate(script.keys_of(owners, 6)):
        script.set(2.0 + step / 10, key=key)
    return script.scenario(11.0)


def _no_growth(original: Callable[..., int]) -> Callable[..., int]:
    return lambda *_: 0


def _more_than_fits() -> Scenario:
    """A full store misses new keys, for which no hints are kept."""
    small: dict[str, Any] = {"storage_limit_bytes": 240_000, "partition_count": 16, "ghost_share": 0.25}
    quick: dict[str, Any] = {"exchange_interval_s": 1.0, "confirm_s": 0.2, "young_ms": 500}
    script = Script.of(hint_target_limit_count=1, value_bytes_maximum=6_000, **small, **quick)
    owners = script.owners()
    for step in range(40):
        script.set(0.3 + step / 50, key=b"old%d" % step, size=6_000)
    script.part(2.0, 8.0, [owners[2]])
    script.disconnect(2.1, owners[2])
    for step, key in enumerate(script.keys_of(owners, 30)):
        script.set(4.0 + step / 20, key=key, size=6_000)
    return script.scenario(8.0)  # I11 counts the bytes of repair only once the scenario has ended


def _wrong_clock() -> Scenario:
    """A clock runs a minute ahead while values have a TTL of under a minute."""
    script = Script.of()
    for step in range(8):
        script.set(0.5 + step / 10, key=b"k%d" % step, ttl_s=30.0)
    script.fault(3.0, "clock_wrong", node=script.owners()[0], offset_ms=60_000, duration_s=5.0)
    return script.scenario(12.0)


def _overwritten_and_forgotten() -> Scenario:
    """While an owner is cut off, keys are overwritten, and other writes then push out their values and ghosts."""
    script = Script.of(storage_limit_bytes=140_000, partition_count=16, ghost_share=0.01, eviction="lru")
    owners = script.owners()
    script.fault(10.0, "isolate", node=owners[2], duration_s=16.0)
    for step, key in enumerate(script.keys_of(owners, 6)):
        script.set(0.5 + step / 10, key=key, level=4)
        script.set(16.0 + step / 10, key=key)
    for step, key in enumerate(script.keys_of(owners, 40, b"page")):
        script.set(17.0 + step / 20, key=key, size=6_000)
    return script.scenario(30.0)


BUGS = (
    Bug(
        "a value outlives its evicted successor", "I2",
        "an owner that missed a write keeps the older value, because the others have nothing to send",
        # The owner's own comparison after it has lost its peers would hide the bug.
        (Patch(AntiEntropyContext, "evict_outdated", _nothing), Patch(LostCoordinators, "refresh", _nothing)),
        _overwritten_and_forgotten,
    ),
    Bug(
        "a copy that was away too long is trusted", "I3",
        "no replica is ever marked stale, however long it was out of touch",
        (Patch(AntiEntropy, "mark_stale", _nothing),), _away_too_long,
    ),
    Bug(
        "a stale copy keeps what is old", "I3",
        "a stale replica that meets a complete one drops nothing",
        (Patch(packed, "since", _whole),), _away_too_long,
    ),
    Bug(
        "stale copies meet complete ones", "I3",
        "a stale replica is compared, and gives what it has, like any other",
        (Patch(Responder, "_may_meet", _true), Patch(AntiEntropyContext, "excluded", _none_excluded)),
        _away_too_long,
    ),
    Bug(
        "hints outlive their time", "I3",
        "a hint is kept and delivered however old it is",
        (Patch(HintReplay, "_screen_for_delivery", _true), Patch(HintReplay, "_end_too_old", _nothing)), _late_hint,
    ),
    Bug(
        "the only copy of a write expires", "I1",
        "a hint ends with its lifetime although no owner has its write",
        (Patch(HintReplay, "_is_too_old", lambda _: HintReplay._is_past_lifetime),), _only_hints,
    ),
    Bug(
        "a copy that is filled answers absent", "I21",
        "during a state transfer, a replica treats the keys that it lacks as deleted",
        (Patch(ReplicaReads, "_answer", _absent),), _reads_while_filled,
    ),
    Bug(
        "owners never compare", "I2",
        "anti-entropy never starts",
        (Patch(AntiEntropy, "_begin", _nothing),), _no_room_for_hints,
    ),
    Bug(
        "eviction leaves no ghost", "I15",
        "what is evicted stays in the tree, and nothing remembers it",
        (Patch(Ghosts, "leave", _no_growth),), _more_than_fits,
    ),
    Bug(
        "a wrong clock is believed", "I3",
        "a node whose clock is wrong goes on serving and expiring by it",
        (
            Patch(Quarantine, "_set_clock_safe", _nothing),
            Patch(Quarantine, "check_clock", lambda original: lambda self, now: False),
        ),
        _wrong_clock,
    ),
)  # fmt: skip
"""Bugs in repair."""
