"""What an import makes of replies that the Redis of the other tests gives rarely or never."""

import contextlib
from unittest import mock

import pytest
from redis import ResponseError

from dynacache.cli.backup.redis_source import GONE, Destination, RedisSource
from dynacache.core.backup.entries import unpack_entry


class FakeRedis:
    """A server with one hash of two fields, and its own pipeline."""

    def __init__(self, field_ttls):
        self.field_ttls = field_ttls
        self.replies = []

    def scan(self, *_, **__):
        return 0, [b"session"]

    def pipeline(self, transaction):
        return self

    def queue(self, reply):
        self.replies.append(reply)
        return self

    def type(self, _):
        return self.queue(b"hash")

    def memory_usage(self, _):
        return self.queue(100)

    def hgetall(self, _):
        return self.queue({b"user": b"7", b"code": b"1234"})

    def pttl(self, _):
        return self.queue(-1)

    def execute_command(self, *words):
        assert words == ("HPTTL", b"session", "FIELDS", 2, b"user", b"code")
        return self.queue(self.field_ttls)

    def execute(self, raise_on_error):
        replies, self.replies = self.replies, []
        return replies


@pytest.mark.parametrize(
    ("field_ttls", "sizes", "skipped"),
    [
        ([-1, -1], [2], {}),
        (ResponseError("unknown command 'HPTTL'"), [2], {}),
        ([-1, 60_000], [], {"unsupported TTLs of hash fields": 1}),
        ([-1, -2], [1], {}),
        ([-2, -2], [], {GONE: 1}),
    ],
)
def test_no_field_outlives_its_ttl(monkeypatch, field_ttls, sizes, skipped):
    monkeypatch.setattr(RedisSource, "connected", lambda *_: contextlib.nullcontext(FakeRedis(field_ttls)))
    source = RedisSource("redis://localhost")
    items = source.items(0, Destination("", 0, False, lambda: 0), lambda _: None)
    assert [len(unpack_entry(item.entry).members) for item in items] == sizes
    assert source.skipped == skipped


def test_the_names_that_a_shrunken_table_repeats_are_read_once():
    server = mock.Mock()
    server.scan.side_effect = [(4, [b"a", b"b"]), (6, []), (0, [b"b", b"c", b"c"])]
    assert list(RedisSource("redis://localhost").pages(server)) == [[b"a", b"b"], [], [b"c"]]
