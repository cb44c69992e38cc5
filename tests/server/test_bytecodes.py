"""Guards the cost of common operations by counting bytecodes, which do not depend on the machine.

A count may exceed its figure by 15 %. `pytest -s` prints the counts: update the figures after a gain.
"""

import functools
import itertools

import pytest

from tests.server.bytecodes import SLACK, by_build, count_bytecodes
from tests.server.lockstep import lockstep, prepare

VALUE = b"v" * 512
KEYS = [f"many:{number}" for number in range(100)]
DELETED_KEYS = [f"deleted:{number}" for number in range(100)]
NUMBERS = itertools.count()
OPERATIONS = {  # the bytecodes of the client and all three nodes together, on Python 3.11
    "get": (by_build(480, 1_525), lambda cache: cache.get("key")),
    "get, miss": (by_build(788, 1_764), lambda cache: cache.get("absent")),
    "set": (by_build(1_489, 9_570), lambda cache: cache.set("key", VALUE)),
    "load, hit": (by_build(1_218, 2_770), lambda cache: cache.get_or_load("key", bytes)),
    "load, miss": (by_build(6_868, 15_890), lambda cache: cache.get_or_load(f"loaded:{next(NUMBERS)}", bytes)),
    "cached function, hit": (by_build(801, 2_480), lambda cache: cached_page(cache)("home")),
    "get_many of 100": (by_build(6_284, 39_325), lambda cache: cache.get_many(KEYS)),
    "set_many of 100": (by_build(15_464, 301_997), lambda cache: cache.set_many(dict.fromkeys(KEYS, VALUE))),
    "delete": (by_build(2_661, 13_654), lambda cache: cache.delete("deleted")),
    "delete_many of 100": (by_build(96_672, 596_685), lambda cache: cache.delete_many(DELETED_KEYS)),
    "increment": (by_build(9_159, 12_790), lambda cache: cache.increment("count")),
    "hash set": (by_build(9_636, 17_924), lambda cache: cache.hash("hash").set("field0", VALUE)),
    "hash get_all": (by_build(2_983, 3_804), lambda cache: cache.hash("hash").get_all()),
    "sorted set increment": (by_build(10_053, 19_109), lambda cache: cache.sorted_set("scores").increment("member")),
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
    print(f"{name}: {client} + {nodes} = {client + nodes}")  # noqa: T201
    assert client > 0
    assert nodes > 0 or cluster.compiled_loops  # which answer a hit without any Python
    assert client + nodes <= budget * SLACK
