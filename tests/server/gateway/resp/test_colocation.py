"""Redis commands in a colocated database."""

import pytest

from dynacache.common.wire.messages import ERROR
from dynacache.errors import ConnectionLost, NotEnoughReplicas, NotReady
from tests.core.redis.local import Local
from tests.processes.nodes import until
from tests.server.gateway.resp.link import OK


@pytest.mark.processes
def test_a_scan_takes_several_pages_and_survives_a_change_of_node(connect, cache):
    cache.namespace("scanned").configure({"colocated": True})
    links = [connect(node) for node in range(2)]
    assert [link("SELECT scanned") for link in links] == [OK, OK]
    keys = [b"%0900d" % number for number in range(1000)]
    assert set(links[0].pipeline([["SET", key, 1] for key in keys])) == {OK}
    cache.namespace("scanned").get_many(keys, level="all")

    def scan(*nodes):
        cursor, pages = b"0", []
        while not pages or cursor != b"0":
            cursor, page = links[nodes[len(pages) % len(nodes)]]("SCAN", cursor)
            pages.append(page)
        return pages

    pages = scan(0)
    assert len(pages) > 1
    assert [key for page in pages for key in page] == keys
    assert {key for page in scan(0, 1) for key in page} == set(keys)
    assert links[1].pipeline(["DBSIZE", "KEYS *999"]) == [1000, keys[-1:]]
    assert links[1]("RANDOMKEY") in keys


@pytest.mark.parametrize(
    ("error", "elsewhere", "colocated"),
    [
        (NotReady, b"-TRYAGAIN why\r\n", b"-LOADING why\r\n"),
        (NotEnoughReplicas, b"-CLUSTERDOWN why\r\n", b"-LOADING why\r\n"),
        (ConnectionLost, b"-UNCERTAIN why\r\n", b""),
    ],
)
def test_a_colocated_database_fails_like_a_single_redis_server(error, elsewhere, colocated):
    local = Local()
    node = local.node
    node.catalogue.merge(*node.namespaces.change("1", {"colocated": True}, None, node.turn.timestamp()))
    for database, expected in ((1, colocated), (2, elsewhere)):
        session = local.open()
        local.ask(session, f"SELECT {database}")
        local.send(session, "LPUSH jobs a")
        session.answer([(ERROR, session.requests.pop()[1], error.code, "why")])
        assert (session.take_output(), session.client.is_closing) == (expected, not expected)


@pytest.mark.parametrize(
    ("error", "elsewhere", "colocated"),
    [
        (NotReady, b"*2\r\n-TRYAGAIN why\r\n+PONG\r\n", b"*2\r\n-LOADING why\r\n+PONG\r\n"),
        (NotEnoughReplicas, b"*2\r\n-CLUSTERDOWN why\r\n+PONG\r\n", b"*2\r\n-LOADING why\r\n+PONG\r\n"),
        (ConnectionLost, b"*2\r\n-UNCERTAIN why\r\n+PONG\r\n", b""),
    ],
    ids=["not ready", "too few replicas", "uncertain"],
)
def test_errors_inside_a_transaction_are_those_of_a_single_server_too(error, elsewhere, colocated):
    local = Local()
    node = local.node
    node.catalogue.merge(*node.namespaces.change("1", {"colocated": True}, None, node.turn.timestamp()))
    for database, expected in ((1, colocated), (2, elsewhere)):
        session = local.open()
        local.ask(session, f"SELECT {database}", "MULTI", "PUBLISH events started", "PING")
        local.send(session, "EXEC")
        session.answer([(ERROR, session.requests.pop()[1], error.code, "why")])
        assert (local.settle(session), session.client.is_closing) == (expected, not expected)


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize("is_colocated", [False, True])
def test_a_slow_subscriber_of_a_colocated_database_is_disconnected_without_an_error(connect, cache, is_colocated):
    database = f"flooded-{is_colocated:d}"
    cache.namespace(database).configure({"colocated": is_colocated}, level="all")
    subscriber, publisher = connect(), connect()
    assert [link("SELECT", database) for link in (subscriber, publisher)] == [OK, OK]
    subscriber("SUBSCRIBE flood")
    until(lambda: not publisher("PUBLISH", "flood", bytes(2_000_000)), 60, "the subscriber is disconnected", 0)
    rest = subscriber.lines.read().rpartition(b"\0\r\n")[2]
    assert rest == (b"" if is_colocated else b"-ERR this subscriber does not keep up with its messages\r\n")
