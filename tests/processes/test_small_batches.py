"""Small batches on real nodes."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from dynacache import Client, NearCache, RetryPolicy
from tests.processes.command_line import command
from tests.processes.nodes import HOST, filled, free_ports, nodes_in

pytestmark = [pytest.mark.processes, pytest.mark.slow]

PATIENT = {"timeout": 60, "retries": RetryPolicy(attempt_timeout_s=20)}


@pytest.fixture(scope="module")
def addresses(tmp_path_factory):
    with nodes_in(tmp_path_factory.mktemp("batches")) as nodes:
        ports = free_ports(3)
        processes = nodes.found(ports, "--set", "coordination.replica_timeout_ms=2000")
        nodes.agree(processes)
        for process in processes:
            filled(process)
        assert command(ports[0], "namespaces", "set", "own", "--default-write-level", "one")[0] == 0
        assert command(ports[0], "namespaces", "set", "strong", "--mode", "strong")[0] == 0
        yield [f"{HOST}:{port}" for port in ports]


def keys_of(name):
    return [f"{name}:{number}".encode() for number in range(7)]


def test_a_read_at_one_sees_an_acknowledged_batch(addresses):
    with Client(addresses, **PATIENT) as writer, Client(addresses, read_level="one", **PATIENT) as reader:
        for number in range(300):
            values = dict.fromkeys(keys_of(f"seen-{number % 100}"), number)
            writer.set_many(values)
            assert reader.get_many(values) == values


def test_two_clients_that_write_the_same_keys_leave_no_siblings(addresses):
    keys = keys_of("shared")

    def write(ordered, **options):
        with Client(addresses, **PATIENT) as client:
            for number in range(100):
                client.set_many(dict.fromkeys(ordered, ordered[0] + bytes([number])), **options)
                assert not client.fetch(ordered[number % len(ordered)], siblings=True, level="all").siblings

    with ThreadPoolExecutor() as threads:
        for writer in [threads.submit(write, keys), threads.submit(write, keys[:1:-1], level="quorum")]:
            writer.result()


@pytest.mark.parametrize("namespace", ["", "usual", "own", "strong"])
@pytest.mark.parametrize("way", ["plain", "near", "session"])
def test_results_equal_those_of_the_general_path(addresses, namespace, way):
    keys = keys_of(way)
    near_cache = NearCache() if way == "near" else None
    with Client(addresses, namespace=namespace, near_cache=near_cache, **PATIENT) as client:
        cache = client.session() if way == "session" else client
        for number, options in enumerate([{}, {"level": None}] * 3):
            values = dict.fromkeys(keys[:5], number)
            cache.set_many(values, ttl=600, **options)
            assert cache.get_many(keys) == cache.get_many(keys, level=None) == values
