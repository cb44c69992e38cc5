"""Scans of sets, hashes and sorted sets, with each page from another node."""

import pytest

from dynacache.errors import InvalidRequest
from tests.client.handles.cores import Cores

NUMBERS = range(1_000)


def test_a_scan_returns_each_entry_once_in_several_pages(cache: Cores) -> None:
    cache.set_of("set").add(*NUMBERS)
    cache.hash("hash").set_many({number: [number] for number in NUMBERS})
    cache.sorted_set("sorted").add_many({number: number / 2 for number in NUMBERS})
    for handle, expected in (
        (cache.set_of("set"), list(NUMBERS)),
        (cache.hash("hash"), [(number, [number]) for number in NUMBERS]),
        (cache.sorted_set("sorted"), [(number, number / 2) for number in NUMBERS]),
    ):
        cache.calls.clear()
        assert sorted(handle.scan(count=100)) == expected
        assert 6 <= len(cache.calls) <= 10


def test_members_can_be_removed_while_they_are_scanned(cache: Cores) -> None:
    members = cache.set_of("shrinking")
    members.add(*range(300))
    assert sorted(member for member in members.scan(count=1) if members.remove(member)) == list(range(300))
    assert list(members.scan()) == []


@pytest.mark.parametrize("count", [0, -1, 8_193, "5", None])
def test_a_wrong_count_is_refused_before_the_first_page(cache: Cores, count) -> None:
    with pytest.raises(InvalidRequest, match=r"count is .*, expected an integer from 1 to 8192"):
        cache.hash("hash").scan(count=count)
