"""Any node serves the length or a range of a value, and sends only that."""

import msgpack
import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.versioning.marks import make_mark, parse_mark
from dynacache.common.wire.messages import (
    CALL,
    ERROR,
    FLAG_APPEND,
    FLAG_LENGTH,
    GET,
    INCREMENT,
    MISS,
    NUMBER,
    PAYLOAD_COMPRESSED,
    PAYLOAD_SLIDING,
    SET,
    VALUE,
)
from dynacache.common.wire.metadata import META_EXPIRE_MS, META_SESSION_MARK, META_TAGS
from dynacache.errors import InvalidRequest, NotEnoughReplicas, WrongType
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

RAW = 1
TEXT = msgpack.packb("größer")
ADD = next(number for number, operation in OPERATIONS.items() if operation.name == "set.add")


def test_every_node_returns_only_the_range() -> None:
    cluster = FakeCluster(5)
    cluster.ask("n1", set_message(b"text", TEXT, payload_flags=0, level=Level.ALL))
    cluster.ask("n1", set_message(b"raw", b"x" * 1000, level=Level.ALL))
    for name in cluster.nodes:
        for level in (Level.ONE, Level.QUORUM, Level.ALL):
            assert cluster.ask(name, [GET, b"text", level, 0, FLAG_LENGTH])[::2] == [NUMBER, 6]
            assert cluster.ask(name, [GET, b"text", level, 0, 0, None, None, [1, -1]]).payload == msgpack.packb("röße")
            reply = cluster.ask(name, [GET, b"raw", level, 0, 0, None, None, [-3, None]])
            assert (reply[0], *reply[2:]) == (VALUE, RAW, b"xxx")
    assert cluster.ask("n1", [GET, b"none", 0, 0, FLAG_LENGTH])[0] == MISS
    assert cluster.ask("n1", [GET, b"none", 0, 0, 0, None, None, [0, 1]])[0] == MISS


def test_the_length_of_a_value_without_one_is_an_error() -> None:
    cluster = FakeCluster()
    cluster.ask("n1", [SET, b"number", 0, b"\x07"])
    cluster.ask("n1", [SET, b"packed", PAYLOAD_COMPRESSED, b"frame"])
    assert cluster.ask("n1", [GET, b"number", 0, 0, FLAG_LENGTH]).code == WrongType.code
    assert cluster.ask("n1", [GET, b"packed", 0, 0, FLAG_LENGTH])[2:4] == [PAYLOAD_COMPRESSED, b"frame"]
    cluster.ask("n1", [CALL, b"set", ADD, [[b"member"]]])
    for request in ([GET, b"set", 0, 0, FLAG_LENGTH], set_message(b"set", b"x", flags=FLAG_APPEND)):
        assert cluster.ask("n1", request).code == WrongType.code
    for other in ("n2", "n3"):
        cluster.cut_link("n1", other)
    reply = cluster.ask("n1", [GET, b"number", Level.ALL, 0, FLAG_LENGTH], 3.0)
    assert reply[:1] + reply[2:3] == [ERROR, NotEnoughReplicas.code]


def test_an_undecodable_map_is_an_error_and_closes_no_connection() -> None:
    cluster = FakeCluster()
    cluster.ask("n1", set_message(b"map", b"\x81\x90\x01", payload_flags=0, level=Level.ALL))
    for request in (
        [GET, b"map", Level.QUORUM, 0, FLAG_LENGTH],
        set_message(b"map", TEXT, payload_flags=0, level=Level.QUORUM, flags=FLAG_APPEND),
        [INCREMENT, b"map", 1],
    ):
        assert cluster.ask("n1", request).code == WrongType.code
    assert not [note for _, note in cluster.notes if note.event == "message.malformed"]


def test_a_session_learns_the_version_of_a_range() -> None:
    cluster = FakeCluster()
    cluster.ask("n1", [SET, b"raw", RAW, b"abc"])
    mark = make_mark(0)
    whole = cluster.ask("n1", [GET, b"raw", 0, 0, 0, None, mark])
    for flags, part in ((FLAG_LENGTH, None), (0, [1, None])):
        reply = cluster.ask("n1", [GET, b"raw", 0, 0, flags, None, mark, part])
        assert parse_mark(reply[-1][META_SESSION_MARK])[1] == parse_mark(whole.metadata[META_SESSION_MARK])[1]


@pytest.mark.parametrize(("flags", "part"), [(FLAG_LENGTH, None), (0, [1, None])])
def test_a_read_of_a_part_renews_a_sliding_ttl(flags, part) -> None:
    cluster = FakeCluster()
    cluster.ask("n1", set_message(b"raw", b"abc", payload_flags=RAW | PAYLOAD_SLIDING, ttl_ms=8_000))
    for _ in range(3):
        cluster.run(5)
        assert cluster.ask("n1", [GET, b"raw", 0, 0, flags, None, None, part])[0] != MISS


@pytest.mark.parametrize("part", [7, [1], [1, 2, 3], ["a", None], [True, None], [2**31, None]])
def test_malformed_parts_are_refused(part: object) -> None:
    cluster = FakeCluster(1)
    assert cluster.ask("n1", [GET, b"k", 0, 0, 0, None, None, part]).code == InvalidRequest.code


def test_appends_concatenate_and_keep_the_attributes_of_the_value() -> None:
    cluster = FakeCluster()
    first = set_message(b"log", b"one", ttl_ms=60_000, flags=FLAG_APPEND, tags=[b"tag"])
    assert cluster.ask("n1", first)[::2] == [NUMBER, 3]
    for name in cluster.nodes:
        reply = cluster.ask(name, set_message(b"log", b"+", level=Level.ALL, flags=FLAG_APPEND))
    assert reply.value == 6
    fetched = cluster.ask("n2", [GET, b"log", Level.ALL, 0, 1])
    assert fetched.payload == b"one+++"
    assert fetched.metadata[META_TAGS] == [b"tag"]
    assert fetched.metadata[META_EXPIRE_MS] > 0
    assert cluster.ask("n1", set_message(b"log", TEXT, payload_flags=0, flags=FLAG_APPEND)).code == WrongType.code
    assert cluster.ask("n1", [GET, b"log"]).payload == b"one+++"
