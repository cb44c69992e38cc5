"""The HyperLogLog: counts distinct items within about a per cent, on one replica or on several that merge."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.datatypes.hyperloglog_registers import merged
from tests.core.datatypes.replicas import Replica, Trio


@pytest.mark.parametrize("size", [0, 1, 2, 10, 100, 1_000, 8_000, 50_000])
def test_the_count_is_about_right(size: int) -> None:
    replica = Replica(1)
    items = [b"item %d" % number for number in range(size)]
    for start in range(0, size, 8_000):
        replica.call("hyperloglog.add", items[start : start + 8_000])
    assert replica.call("hyperloglog.count") == pytest.approx(size, rel=0.02, abs=0.5)
    assert replica.call("hyperloglog.add", items[:8_000]) is False
    assert not replica.last_delta.dots


steps = st.tuples(st.integers(0, 2), st.none() | st.lists(st.binary(max_size=2), max_size=9))


@given(st.lists(steps, max_size=30))
def test_nothing_that_was_added_is_lost_or_counted_twice(trace: list[tuple[int, list[bytes] | None]]) -> None:
    trio, single = Trio(), Replica(9)
    for number, (replica, items) in enumerate(trace):
        if items is None:
            trio.deliver(replica, number)
        else:
            trio.call(replica, "hyperloglog.add", items)
            single.call("hyperloglog.add", items)
    settled = trio.settle()
    assert settled.call("hyperloglog.blocks") == single.call("hyperloglog.blocks")
    assert settled.call("hyperloglog.count") == single.call("hyperloglog.count")


def test_an_item_writes_one_small_block() -> None:
    replica = Replica(1)
    assert replica.call("hyperloglog.add", [b"item"]) is True
    assert [len(cell.payload) for member in replica.names() for cell in replica.cells(member)] == [2]


def test_blocks_of_several_keys_count_as_one() -> None:
    left, right, both = Replica(1), Replica(2), Replica(3)
    left.call("hyperloglog.add", [b"%d" % number for number in range(3000)])
    right.call("hyperloglog.add", [b"%d" % number for number in range(2000, 5000)])
    both.call("hyperloglog.add", [b"%d" % number for number in range(5000)])
    blocks = [replica.call("hyperloglog.blocks") for replica in (left, right)]
    assert merged(blocks) == both.call("hyperloglog.blocks")
    assert left.call("hyperloglog.merge_in", blocks[1] * 2) is True
    assert left.call("hyperloglog.merge_in", blocks[1]) is False
    assert left.call("hyperloglog.blocks") == merged(blocks)
