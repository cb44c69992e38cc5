"""Unmodified Redis Cluster libraries on the cluster port, with TLS, a token, data directories and workers.

DYNACACHE_TEST_CLUSTER_CLIENTS names a folder that `cluster_clients/install.py` has filled. Without it, the tests
install the libraries themselves. With `-s`, the second test prints when calls failed.
"""

import contextlib
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.acceptance.cluster_clients.commands import ACROSS_NODES, REFUSED, REQUESTS, SCANNED_KEYS, error_code
from tests.acceptance.cluster_clients.drivers import LIBRARIES, LOADED_LIBRARIES, driver_of
from tests.acceptance.cluster_clients.load import Load
from tests.acceptance.cluster_clients.servers import FOUNDERS, JOINER, NAMESPACE, PATIENCE_S, Cluster, redis_cluster
from tests.processes.nodes import nodes_in, until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.processes,
    pytest.mark.xdist_group("cluster clients"),
    pytest.mark.timeout(400),
]

SUCCESSES_IN_A_ROW = 60
"""So many calls cannot all miss the slots of one node among five by chance."""
UNKNOWN_NODE = "not known in the cluster view"
"""Lettuce's error for a redirection to a node that was missing from `CLUSTER NODES`."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with nodes_in(tmp_path_factory.mktemp("nodes")) as nodes:
        cluster = Cluster(nodes)
        cluster.found()
        yield cluster


@pytest.fixture(scope="module")
def real_redis(redis_server_path):
    with redis_cluster(redis_server_path) as endpoint:
        yield endpoint


@pytest.mark.parametrize("library", LIBRARIES)
def test_a_library_gets_the_replies_of_redis_cluster(library, installed, cluster, real_redis):
    with driver_of(library, real_redis, installed) as theirs, driver_of(library, cluster.endpoint, installed) as ours:
        for request in REQUESTS if library == "ioredis" else [*REQUESTS, ACROSS_NODES]:
            assert ours(*request) == theirs(*request), request
        for request in REFUSED:
            assert error_code(ours, request) == error_code(theirs, request), request
        for driver in (ours, theirs):
            assert driver("scan", ["scanned:*"]) == SCANNED_KEYS
            for key in driver("scan", ["*"]):
                assert driver("call", ["DEL", key]) == 1


def _report(what, began, loads):
    sys.stdout.write(f"{what} took {time.monotonic() - began:.1f} s\n")
    for load in loads:
        for at, error in load.failures:
            if at > began:
                sys.stdout.write(f"  {load.library} failed after {at - began:.1f} s: {error}\n")


def test_libraries_keep_their_writes_through_a_join_a_kill_and_a_rolling_restart(installed, cluster):
    with contextlib.ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(len(LOADED_LIBRARIES)))
        loads = [
            Load(each, stack.enter_context(driver_of(each, cluster.endpoint, installed))) for each in LOADED_LIBRARIES
        ]
        threads = [pool.submit(load.run) for load in loads]
        for load in loads:
            stack.callback(load.stop)

        def have_succeeded(calls_before, count):
            for thread in threads:
                assert not thread.done(), thread.result()
            return all(load.calls - max(calls_before[load], load.calls_at_last_failure) >= count for load in loads)

        @contextlib.contextmanager
        def step(what, successes=8):
            began = time.monotonic()
            yield
            cluster.await_slot_maps()
            calls_before = {load: load.calls for load in loads}
            until(lambda: have_succeeded(calls_before, successes), PATIENCE_S, f"calls succeed after {what}")
            _report(what, began, loads)

        scanner = stack.enter_context(driver_of("glide", cluster.endpoint, installed))
        with step("the start"):
            scanner("pipeline", *(["SET", key, "1"] for key in SCANNED_KEYS))
        with step("the join"):
            cluster.start(JOINER)
        victim = cluster.founder_without_first_slot()  # GLIDE's scan begins at the node of that slot
        scanned = set(scanner("next_page", ["scanned:*"]))
        # The node stays down, and go-redis has no timer. So each library must learn the new map from the others.
        with step("the kill", SUCCESSES_IN_A_ROW):
            cluster.kill(victim)
        while (page := scanner("next_page", ["scanned:*"])) is not None:
            scanned.update(page)
        assert sorted(scanned) == SCANNED_KEYS
        killed_until = time.monotonic()
        with step("the return"):
            cluster.start(victim)
        for name in (FOUNDERS[2], JOINER):
            with step(f"the restart of {name}"):
                cluster.stop(name)
                cluster.start(name)
        for load, thread in zip(loads, threads, strict=True):
            load.stop()
            thread.result()
            assert [error for at, error in load.failures if at > killed_until and UNKNOWN_NODE in error] == []
    with cluster.client(namespace=NAMESPACE) as cache:
        for load in loads:
            load.check(cache)
