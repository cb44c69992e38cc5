"""redis-py's pipeline of 20,000 commands on real nodes, with other clients on its keys."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from tests.processes.nodes import HOST, until

pytestmark = pytest.mark.slow

COUNT = 20_000


@pytest.fixture
def clients(ports, connect):
    opened = [redis.Redis(HOST, port, socket_timeout=120) for port in ports]
    yield opened
    for client in opened:
        client.close()


def amid(clients, works, transaction):
    """Repeat each work through every node while a transaction runs. Return its replies, and each worker's results."""
    done = threading.Event()

    def repeat(work, client):
        results = [work(client)]
        while not done.wait(0.02):
            results.append(work(client))
        return results

    with ThreadPoolExecutor(len(works) * len(clients)) as pool:
        futures = [[pool.submit(repeat, work, client) for client in clients] for work in works]
        try:
            replies = transaction.execute()
        finally:
            done.set()
        return replies, *[[future.result() for future in each] for each in futures]


def test_nobody_reads_or_writes_between_its_pushes(clients):
    pipeline = clients[0].pipeline()
    for at in range(COUNT):
        pipeline.rpush("log", at)
    works = [lambda client: client.llen("log"), lambda client: client.rpush("log", "other")]
    lengths, sizes, pushes = amid(clients, works, pipeline)
    assert lengths == list(range(lengths[0], lengths[0] + COUNT))
    assert not [size for each in sizes for size in each if lengths[0] <= size < lengths[-1]]
    assert [client.rpush("log", "last") for client in clients[:1]] == [COUNT + sum(map(len, pushes)) + 1]


def test_no_node_shows_its_first_key_without_its_last(clients):
    pipeline = clients[1].pipeline()
    for at in range(COUNT):
        pipeline.set(f"{{t}}{at}", "mine")
    works = [
        lambda client: (client.get("{t}0"), client.get(f"{{t}}{COUNT - 1}"), client.get("{t}0")),
        lambda client: client.set("{t}7", "theirs"),
    ]
    replies, reads, sets = amid(clients, works, pipeline)
    assert replies == [True] * COUNT
    for each in reads:
        shown = [value is not None for values in each for value in values]
        assert shown == sorted(shown)
    assert all(map(all, sets))


@pytest.mark.parametrize("is_changed", [False, True])
def test_it_honors_watch(clients, is_changed):
    with clients[2].pipeline() as pipeline:
        pipeline.watch("members")
        if is_changed:
            clients[0].sadd("members", "other")
        pipeline.multi()
        for at in range(COUNT):
            pipeline.sadd("members", at)
        if is_changed:
            with pytest.raises(redis.WatchError):
                pipeline.execute()
        else:
            assert pipeline.execute() == [1] * COUNT
    assert clients[2].scard("members") == (1 if is_changed else COUNT)


def test_a_client_that_leaves_after_exec_leaves_no_key_held(clients, ports):
    connection = redis.Connection(host=HOST, port=ports[0])
    commands = [("MULTI",), *[("SADD", "members", at) for at in range(COUNT)]]
    connection.send_packed_command(connection.pack_commands(commands))
    assert [connection.read_response() for _ in commands][-1] == b"QUEUED"
    connection.send_command("EXEC")
    connection.disconnect()
    until(lambda: clients[1].scard("members"), 60, "the transaction")
    assert [clients[1].sadd("members", "other"), clients[1].scard("members")] == [1, COUNT + 1]
