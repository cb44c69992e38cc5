"""One ``HSCAN``, ``SSCAN`` or ``ZSCAN`` returns as many members as on Redis, up to the limit of a reply."""

import pytest

from tests.core.redis.local import Local


def scanned(local, session, command):
    local.send(session, command)
    _, _, cursor, header, *_ = local.settle(session, 2_000).split(b"\r\n", 4)
    return int(cursor), int(header[1:])


@pytest.mark.parametrize(
    ("count", "size", "options"),
    [(512, 1, ""), (9_000, 1, "COUNT 100000"), (300, 2_000, "COUNT 300"), (300, 2_000, "COUNT 300 MATCH f*")],
)
def test_one_call_returns_a_whole_hash(count, size, options):
    local = Local(value_limit_bytes=2**20)
    session = local.open()
    local.ask(session, ["HSET", "h", *[word for at in range(count) for word in (f"f{at}", "v" * size)]])
    assert scanned(local, session, f"HSCAN h 0 {options}") == (0, 2 * count)


def test_a_call_ends_at_the_limit_of_a_reply():
    local = Local(value_limit_bytes=2**21)
    local.shared.reply_limit_bytes = local.node.redis_commands.reply_limit_bytes = 700_000
    session = local.open()
    local.ask(session, ["SADD", "s", *[f"{at:02000}" for at in range(500)]])
    cursor, first = scanned(local, session, "SSCAN s 0 COUNT 1000")
    assert 200 < first < 350
    assert scanned(local, session, f"SSCAN s {cursor} COUNT 1000") == (0, 500 - first)
