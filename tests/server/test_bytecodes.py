"""Guards the cost of common operations by counting bytecodes, which do not depend on the machine.

A count may exceed its figure by 15 %, and fall below it by 30 %. `pytest -s` prints the counts.
"""

import functools
import itertools

import pytest

from tests.server.bytecodes import by_build, check_budget, count_bytecodes
from tests.server.lockstep import lockstep, prepare

VALUE = b"v" * 512
KEYS = [f"many:{number}" for number in range(100)]
DELETED_KEYS = [f"deleted:{number}" for number in range(100)]
NUMBERS = itertools.count()
OPERATIONS = {  # the bytecodes of the client and all three nodes together, on Python 3.11
    "get": (by_build(477, 1_645), lambda cache: cache.get("key")),
    "get, miss": (by_build(785, 1_816), lambda cache: cache.get("absent")),
    "set": (by_build(1_486, 10_813), lambda cache: cache.set("key", VALUE)),
    "load, hit": (by_build(1_200, 2_884), lambda cache: cache.get_or_load("key", bytes)),
    "load, miss": (by_build(6_932, 17_748), lambda cache: cache.get_or_load(f"loaded:{next(NUMBERS)}", bytes)),
    "cached function, hit": (by_build(810, 2_529), lambda cache: cached_page(cache)("home")),
    "get_many of 100": (by_build(5_704, 40_191), lambda cache: cache.get_many(KEYS)),
    "set_many of 100": (by_build(15_071, 310_015), lambda cache: cache.set_many(dict.fromkeys(KEYS, VALUE))),
    "delete": (by_build(2_664, 13_853), lambda cache: cache.delete("deleted")),
    "delete_many of 100": (by_build(96_217, 608_050), lambda cache: cache.delete_many(DELETED_KEYS)),
    "increment": (by_build(1_838, 12_133), lambda cache: cache.increment("count")),
    "hash set": (by_build(2_413, 17_380), lambda cache: cache.hash("hash").set("field0", VALUE)),
    "hash get_all": (by_build(3_113, 4_080), lambda cache: cache.hash("hash").get_all()),
    "sorted set increment": (by_build(3_057, 20_758), lambda cache: cache.sorted_set("scores").increment("member")),
}


@functools.cache
def cached_page(cache):
    @cache.cached(ttl=900)
    def page(name):
        return VALUE

    return page


@pytest.fixture(scope="module")
def running():
    with lockstep() as (cluster, cache):
        prepare(cluster)
        cluster.use_compiled_loops()
        cache.set_many(dict.fromkeys(["key", *KEYS], VALUE))
        for number in range(10):
            cache.hash("hash").set(f"field{number}", VALUE)
        yield cluster, cache


@pytest.mark.xdist_group("bytecodes")
@pytest.mark.parametrize("name", OPERATIONS)
def test_an_operation_stays_within_its_budget(running, name):
    (cluster, cache), (budget, operation) = running, OPERATIONS[name]
    # The fewest of several leaves out first uses, sampled requests and background work.
    client, nodes = map(min, zip(*[count_bytecodes(cluster, lambda: operation(cache)) for _ in range(12)], strict=True))
    assert client > 0
    assert nodes > 0 or cluster.compiled_loops  # which answer a hit without any Python
    check_budget(name, client + nodes, budget)
