"""A node that stops has answered every command that it has run, and has run no part of a pipeline."""

import contextlib
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import dynacache
from tests.processes.nodes import HOST, PATIENT_NODE, free_ports, nodes_in, until
from tests.server.gateway.resp.link import port_of

pytestmark = pytest.mark.processes


def single(client, key):
    return client.incr(key)


def pipeline(client, key, transaction=False):
    """It is long enough to be sent in several parts."""
    commands = client.pipeline(transaction=transaction)
    for _ in range(20):
        commands.incr(key).echo("." * 2_000)
    return commands.execute()[-2]


def multi(client, key):
    return pipeline(client, key, transaction=True)


def script(client, key):
    return client.eval("return redis.call('INCR', KEYS[1])", 1, key)


def connect(process):
    return redis.Redis(HOST, port_of(process), retry=Retry(NoBackoff(), 0), socket_timeout=30)


@pytest.mark.slow
def test_a_stop_leaves_no_command_run_but_unanswered(tmp_path):
    answered = Counter()
    has_stopped = threading.Event()

    def count_until_closed(increment):
        with connect(stopping) as client, contextlib.suppress(redis.ConnectionError):
            while True:
                answered[increment.__name__] = increment(client, increment.__name__)

    def count_natively():
        while not has_stopped.is_set():
            answered["native"] += 1
            assert cache.increment("native") == answered["native"]

    def block():
        with connect(stopping) as client, pytest.raises(redis.ConnectionError):
            client.blpop("empty")

    with ThreadPoolExecutor(6) as pool, nodes_in(tmp_path) as nodes:
        processes = nodes.found(free_ports(3), "--resp-port", "0", *PATIENT_NODE)
        with dynacache.Client(f"{HOST}:{processes[0].port}", timeout=30) as cache:
            first_owner = cache.owners("native")["owners"][0]
            (stopping,) = [each for each in processes if each.report()["node"] == first_owner]
            workers = [pool.submit(block), pool.submit(count_natively)]
            workers += [pool.submit(count_until_closed, each) for each in (single, pipeline, multi, script)]
            until(lambda: len(answered) == 5, 30, "every client has a reply")
            stopping.terminate()
            assert stopping.exit_code() == 0
            has_stopped.set()
            for worker in workers:
                worker.result()
            assert {key: cache.get(key, level="quorum") for key in answered} == answered
