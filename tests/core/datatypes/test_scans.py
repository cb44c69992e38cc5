"""A scan keeps its guarantee while members change, on replicas whose pages begin at different addresses."""

from collections import Counter
from random import Random

import pytest

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.core.datatypes.visible_members import SCAN_BYTES
from dynacache.core.versioning.collections.pages import PAGE_BYTES
from dynacache.core.versioning.collections.record import pages_in
from dynacache.core.versioning.records import packed
from tests.core.datatypes.large import Large, pages_taken_apart
from tests.core.redis.members import members


def scanned(replica: Large, count: int) -> list[list[bytes]]:
    cursor, *page = replica.call("set.scan", count, 0)
    pages = [page]
    while cursor:
        cursor, *page = replica.call("set.scan", count, cursor)
        pages.append(page)
    return pages


@pytest.mark.parametrize("seed", range(5))
def test_a_lasting_member_is_returned_once_and_no_member_twice(seed: int) -> None:
    random = Random(seed)
    lasting = members(400)
    passing = members(3_000, start=400)
    replicas = [Large(), Large(), Large()]
    for index, replica in enumerate(replicas):
        replica.call("set.add", lasting + passing[: 1_500 * index])
    assert len({pages_in(replica.record).starts for replica in replicas}) == 3
    returned: Counter[bytes] = Counter()
    cursor = None
    while cursor != 0:
        replica = random.choice(replicas)
        replica.call(random.choice(["set.add", "set.remove"]), random.sample(passing, random.choice([10, 2_000])))
        cursor, *page = replica.call("set.scan", random.choice([1, 100]), cursor or 0)
        returned.update(page)
    assert returned.keys() >= set(lasting)
    assert set(returned.values()) == {1}


def test_a_page_decodes_only_its_members(monkeypatch: pytest.MonkeyPatch) -> None:
    replica = Large()
    replica.call("set.add", members(8_000))
    with pages_taken_apart(monkeypatch) as taken:
        pages = scanned(replica, 10)
    assert len(taken) == len(pages) == len(pages_in(replica.record).pages)


def test_a_small_collection_is_one_page_unless_its_members_are_long() -> None:
    small = Large()
    small.call("set.add", members(512))
    assert len(scanned(small, 1)) == 1
    long = Large()
    long.call("set.add", members(128, size=10_000))
    pages = scanned(long, 8_192)
    assert sum(map(len, pages)) == 128
    assert max(sum(map(len, page)) for page in pages) <= SCAN_BYTES + PAGE_BYTES


def test_the_elements_of_a_concurrent_list_are_passed_over() -> None:
    as_list = Large()
    as_list.call("list.push_right", members(1_000))
    as_set = Large(time=as_list.time + 1, issuer=ActorIssuer(8))
    as_set.call("set.add", members(1_000))
    as_set.record = packed.merge(as_list.record, as_set.record)
    assert sorted(member for page in scanned(as_set, 1) for member in page) == sorted(members(1_000))
    assert set(as_set.call("set.random", 100)) < set(members(1_000))
