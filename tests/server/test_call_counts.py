"""Guards the cost of common operations by counting Python function calls, which do not depend on the machine.

If a change needs more, first check that a feature that is switched off adds no call. Lower a limit after a gain.
"""

import sys

import pytest

from dynacache.bench.application import our_calls
from tests.server.lockstep import lockstep, prepare

LIMITS = {  # in the client, and in all three nodes together
    "get": (31, 33),
    "get, miss": (30, 128),
    "set": (33, 180),
    "get_many of 100": (175, 370),
    "set_many of 100": (460, 1760),
    "increment": (36, 242),
    "hash set": (46, 436),
    "hash get_all": (78, 86),
    "sorted set increment": (40, 460),
}


@pytest.fixture(scope="module")
def running():
    with lockstep() as (cluster, client):
        prepare(cluster)
        yield cluster, our_calls(client, b"v" * 512)


def count_calls(cluster, operation) -> list[int]:
    counts, side = [0, 0], 0

    def switch(is_node: bool) -> None:
        nonlocal side
        side = int(is_node)

    def count(frame, event, _) -> None:
        if event == "call" and frame.f_globals.get("__name__") not in (__name__, lockstep.__module__):
            counts[side] += frame.f_code.co_name != "poll"  # the harness polls a varying number of times

    cluster.on_nodes = switch
    sys.setprofile(count)
    try:
        operation()
        cluster.settle()
    finally:
        sys.setprofile(None)
    return counts


@pytest.mark.xdist_group("call counts")
@pytest.mark.parametrize("name", LIMITS)
def test_an_operation_stays_within_its_function_calls(running, name) -> None:
    cluster, calls = running
    # The fewest of several leaves out first uses, sampled requests and background work.
    client, nodes = map(min, zip(*[count_calls(cluster, calls[name]) for _ in range(12)], strict=True))
    assert 0 < client <= LIMITS[name][0]
    assert 0 < nodes <= LIMITS[name][1]
