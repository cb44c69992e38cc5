"""Sets through their handle."""

from typing import Any

from tests.client.handles.cores import Cores

MEMBERS: list[Any] = ["red", b"red", 7, 2.5, None, ("a", 1)]


def test_members_are_added_found_and_removed(cache: Cores) -> None:
    tags = cache.set_of("tags")
    assert tags.members() == set()
    assert tags.add(*MEMBERS) == 6
    assert tags.add("red", "green") == 1
    assert tags.members() == {*MEMBERS, "green"}
    assert tags.size() == 7
    assert tags.contains(7.0)
    assert not tags.contains("7")
    assert tags.contains_many(["green", "blue", b"red"]) == {"green", b"red"}
    assert tags.remove("green", "blue") == 1
    assert not tags.contains("green")


def test_members_are_drawn(cache: Cores) -> None:
    bag = cache.set_of("bag")
    assert bag.pop() is None
    assert bag.pop("nothing") == "nothing"
    bag.add(*range(10))
    drawn = bag.random(4)
    assert len(set(drawn)) == 4
    assert bag.size() == 10
    taken = [bag.pop(), *bag.pop_many(3)]
    assert bag.members() == set(range(10)) - set(taken)
    assert len(taken) == 4


def test_sets_are_put_together(cache: Cores) -> None:
    one = cache.set_of("one")
    one.add(1, 2, 3)
    cache.set_of("two").add(2, 3, 4)
    cache.set_of("three").add(3, 5)
    assert one.union("two", "three", "none") == {1, 2, 3, 4, 5}
    assert one.intersection("two", "three") == {3}
    assert one.difference("two") == {1}
    assert one.union() == {1, 2, 3}


def test_a_small_set_is_combined_with_a_large_one_without_reading_that(cache: Cores) -> None:
    cache.set_of("large").add(*range(5_000))
    cache.set_of("shifted").add(*range(2_500, 7_500))
    cache.set_of("small").add(-1, 1, 3_000)
    cache.calls.clear()
    assert cache.set_of("small").intersection("large") == {1, 3_000}
    assert cache.set_of("large").intersection("shifted", "small") == {3_000}
    assert cache.set_of("small").difference("shifted", "missing") == {-1, 1}
    assert cache.set_of("large").intersection("missing") == set()
    assert max(len(repr(call.reply)) for call in cache.calls) < 200
    assert cache.set_of("large").intersection("shifted") == set(range(2_500, 5_000))
    assert cache.set_of("large").difference("small", "shifted") == set(range(2_500)) - {1}


def test_small_sets_are_combined_in_one_round(cache: Cores) -> None:
    cache.set_of("left").add(1, 2)
    cache.set_of("right").add(2, 3)
    cache.calls.clear()
    assert cache.set_of("left").intersection("right") == {2}
    assert len(cache.calls) == 2
