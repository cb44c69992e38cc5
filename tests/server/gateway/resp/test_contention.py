"""Clients of all three nodes work on the same keys at once."""

import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.server.gateway.resp.link import NIL, OK

pytestmark = [pytest.mark.slow, pytest.mark.processes]

CLIENTS = 6
ROUNDS = 25


def concurrently(connect, work, database=0):
    """Run ``work(link, number)`` for all clients in parallel, and return the results."""
    links = [connect(number % 3) for number in range(CLIENTS)]
    assert {link("SELECT", database) for link in links} == {OK}
    with ThreadPoolExecutor(CLIENTS) as pool:
        return list(pool.map(work, links, range(CLIENTS)))


def execute(link, *commands):
    return link.pipeline(["MULTI", *commands, "EXEC"])[-1]


def test_concurrent_transactions_are_isolated(connect):
    def work(link, number):
        for turn in range(ROUNDS):
            mark = f"{number}.{turn}"
            commands = ["INCR {c}up", "DECR {c}down", f"RPUSH {{c}}log {mark}", "EXPIRE {c}up 100", "LINDEX {c}log -1"]
            up, down, length, _, last = execute(link, *commands)
            assert (down, length, last) == (-up, up, mark.encode())
            assert link("MSET", "{c}a", mark, "{c}b", mark) == OK
            assert len(set(link("MGET {c}a {c}b"))) == 1

    concurrently(connect, work)
    assert execute(connect(), "GET {c}up", "LLEN {c}log") == [b"%d" % (CLIENTS * ROUNDS), CLIENTS * ROUNDS]


@pytest.mark.parametrize("database", [0, "counts"])
def test_read_modify_write_loses_no_update(connect, cache, database):
    def work(link, number):
        for _ in range(ROUNDS // 2):
            replies = None
            while not isinstance(replies, list):
                _, seen = link.pipeline(["WATCH watched", "GET watched"])
                replies = execute(link, ["SET", "watched", 1 if seen == NIL else int(seen) + 1, "KEEPTTL"])
            link("BITFIELD field INCRBY u16 0 1")
        link("SETRANGE", "marks", number, "x")

    if database:
        cache.namespace(database).configure({"mode": "strong"})
    concurrently(connect, work, database)
    total, link = CLIENTS * (ROUNDS // 2), connect()
    replies = link.pipeline([["SELECT", database], "GETEX watched", "GETEX field", "GETEX marks"])
    assert replies == [OK, b"%d" % total, total.to_bytes(2), b"x" * CLIENTS]


def test_one_client_wins_each_conditional_command(connect, link):
    link.pipeline([f"SET {{{turn}}}source a" for turn in range(ROUNDS)])

    def work(link, number):
        return [
            link.pipeline(
                [
                    f"EXPIRE {{{turn}}}source {100 + number} NX",
                    f"MSETNX {{{turn}}}a{number} 1 {{{turn}}}shared 1",
                    f"COPY {{{turn}}}source {{{turn}}}copy",
                ]
            )
            for turn in range(ROUNDS)
        ]

    for replies in zip(*concurrently(connect, work), strict=True):
        assert list(map(sum, zip(*replies, strict=True))) == [1, 1, 1]


def test_moved_elements_are_always_in_exactly_one_list(connect, link):
    jobs = [b"%d" % at for at in range(CLIENTS * 2)]
    link("RPUSH", "{q}a", *jobs)

    def work(link, number):
        source, target = ("{q}a", "{q}b")[:: 1 if number % 2 else -1]
        for _ in range(ROUNDS):
            link("BLMOVE", source, target, "LEFT", "RIGHT", "0.01")
            assert sorted(itertools.chain(*execute(link, "LRANGE {q}a 0 -1", "LRANGE {q}b 0 -1"))) == sorted(jobs)

    concurrently(connect, work)
