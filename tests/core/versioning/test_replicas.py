"""Versioning laws over traces of three replicas with message loss, reordering, eviction and restarts.

At every step, `tests.replicas.World` checks that packed results equal the kernel's, that no dot is reused, and that the
live versions match a causal-history oracle. Two planted bugs show that it can fail.
"""

from functools import reduce
from itertools import permutations
from random import Random

import pytest
from hypothesis import given

from dynacache.common.versioning.layout import decode
from dynacache.core.datatypes.counter import increment
from dynacache.core.datatypes.reading import read
from dynacache.core.versioning.records import packed
from tests.replicas import Operation, World, run_until_breach
from tests.strategies import operations, record_lists, seeded_operations

PLAIN = ("write", "write", "delete", "deliver", "deliver", "lose", "exchange", "read", "evict", "restart")
COUNTING = ("increment", "increment", "deliver", "deliver", "lose", "exchange", "evict", "restart", "advance")
RETIMING = (*COUNTING, "increment", "touch", "touch", "touch", "advance", "clean", "clean", "write", "delete")


@given(operations())
def test_every_step_agrees_with_the_kernel_and_with_the_oracle(trace: list[Operation]) -> None:
    World().run(trace)


def test_long_random_traces_hold_too() -> None:
    assert run_until_breach(120, "", lambda seed: seeded_operations(seed, count=150)) == {}


@pytest.mark.slow
def test_the_ledger_catches_an_actor_resumed_after_a_merge() -> None:
    breaches = run_until_breach(300, "resume", lambda seed: seeded_operations(seed, PLAIN))
    assert breaches.get("DotMintedTwice", 0) > 0


def test_the_ledger_catches_an_actor_reused_after_data_loss() -> None:
    breaches = run_until_breach(300, "restart", lambda seed: seeded_operations(seed, PLAIN))
    assert breaches.get("DotMintedTwice", 0) > 0


@pytest.mark.slow
@given(record_lists(3, is_undated=True))
def test_merge_is_associative_commutative_and_idempotent_on_bytes(records: list[bytes]) -> None:
    first, second, third = records
    assert packed.merge(first, second) == packed.merge(second, first)
    assert packed.merge(packed.merge(first, second), third) == packed.merge(first, packed.merge(second, third))
    assert packed.merge(first, first) is first
    merged = packed.merge(first, second)
    assert packed.merge(merged, second) is merged


@given(record_lists(4, is_undated=True))
def test_any_order_of_delivery_ends_in_the_same_bytes(records: list[bytes]) -> None:
    ends = {reduce(packed.merge, order) for order in permutations(records)}
    assert len(ends) == 1


@pytest.mark.parametrize("seed", range(40))
def test_replicas_with_dated_ttl_changes_converge(seed) -> None:
    """The order of delivery may decide a TTL at first, but never which versions there are."""
    world = World().run(seeded_operations(seed, RETIMING, count=50))
    records = world.produced + [packed.clean(each, world.now_ms - 20) or each for each in world.produced]
    draw = Random(seed)
    for _ in range(10):
        first, second, third = held = draw.choices(records, k=3)
        merged = packed.merge(first, second)
        assert merged == packed.merge(second, first)
        assert packed.is_well_formed(merged)
        assert packed.merge(merged, first) is packed.merge(merged, second) is merged
        one, other = decode(packed.merge(merged, third)), decode(packed.merge(first, packed.merge(second, third)))
        assert (one.context, one.dots.keys()) == (other.context, other.dots.keys())
        for here, there in 2 * list(permutations(range(3), 2)):
            merged = packed.merge(held[here], held[there])
            held[here] = packed.clean(merged, world.now_ms) or merged
        assert len(set(held)) == 1


@given(record_lists(2))
def test_equal_bytes_if_and_only_if_equal_states(records: list[bytes]) -> None:
    first, second = records
    assert (first == second) == (decode(first) == decode(second))
    assert packed.matches_prefix(first, packed.version_prefix(second)) == (first == second)
    assert (packed.version_digest(first) == packed.version_digest(second)) == (first == second)


@given(operations(COUNTING))
def test_increments_sum_exactly(trace: list[Operation]) -> None:
    world = World()
    for operation in trace:
        world.run([attrs_without_expiry(operation)])
        for record, knowledge in zip(world.records, world.knowledge, strict=True):
            if record is not None:
                local, _, value = increment(record, world.issuers[0], 0, 0, 0, world.now_ms)
                assert value == sum(world.deltas[update] for update in knowledge.history)
                assert decode(local).context.keys() >= decode(record).context.keys()


@given(operations())
def test_equal_replicas_read_the_same(trace: list[Operation]) -> None:
    world = World().run(trace)
    held = [packed.strip_local(record) for record in world.records if record is not None]
    if held:
        forward = reduce(packed.merge, held)
        backward = reduce(packed.merge, reversed(held))
        assert read(forward, world.now_ms) == read(backward, world.now_ms)


@given(operations())
def test_cleaning_does_not_change_a_read(trace: list[Operation]) -> None:
    world = World().run(trace)
    for record in world.records:
        if record is not None:
            before = read(record, world.now_ms)
            remains = packed.clean(record, world.now_ms)
            assert before.found <= (remains is not None)
            if remains is not None:
                after = read(remains, world.now_ms)
                assert (after.found, after.payload, after.siblings) == (before.found, before.payload, before.siblings)
                assert packed.clean(remains, world.now_ms) is remains


@pytest.mark.slow
@given(record_lists(2))
def test_a_touch_commutes_with_any_concurrent_update(records: list[bytes]) -> None:
    first, second = records
    touched = packed.touch(first, 2**50, None)
    assert packed.merge(touched, second) == packed.merge(second, touched)
    merged = packed.merge(first, second)
    again = packed.merge(merged, touched)
    assert again == packed.merge(touched, second)
    # Nothing that the other side superseded comes back.
    assert decode(again).dots.keys() == decode(merged).dots.keys()


def attrs_without_expiry(operation: Operation) -> Operation:
    """An increment without expiry, so that the sum is simply all of history."""
    return Operation(operation.kind, operation.replica, operation.other, operation.amount, flag=False)
