"""DUMP and RESTORE on one node. `tests.server.gateway.resp.test_differential` compares their replies with Redis's."""

import zlib

import msgpack
import pytest

from dynacache.common.datatypes.operations import HASH, SET, SORTED_SET
from dynacache.common.wire.messages import PAYLOAD_RAW
from dynacache.core.redis import native
from dynacache.core.redis.dumps import seal
from tests.core.redis.dumped import KINDS, dump_of
from tests.core.redis.local import Local

OK = b"+OK\r\n"


def _payload(*scalars):
    return seal(list(map(msgpack.packb, scalars)))


def _refusal(payload, ttl=0):
    """The error for a payload, which must leave the key as it was."""
    local = Local(value_limit_bytes=64 * 1024)
    session = local.open()
    local.ask(session, "SET key before")
    reply = local.ask(session, ["RESTORE", "key", ttl, payload, "REPLACE"])
    assert local.ask(session, "GET key") == b"$6\r\nbefore\r\n"
    return reply.decode()


@pytest.mark.parametrize("is_one_step", [True, False], ids=["transaction", "stepwise"])
def test_another_cluster_restores_every_type(is_one_step, monkeypatch):
    source, target = Local(), Local()
    if not is_one_step:
        monkeypatch.setattr("dynacache.core.redis.execution.fits_transaction", lambda client, keys: False)
    reader, writer = source.open(), target.open()
    for kind in KINDS.values():
        source.ask(reader, "DEL key", kind.write)
        assert target.ask(writer, ["RESTORE", "key", 0, dump_of(source, reader), "REPLACE"]) == OK
        assert target.ask(writer, kind.read, "TYPE key") == source.ask(reader, kind.read, "TYPE key")


def test_a_script_can_rename_a_key():
    local = Local()
    script = "return redis.call('RESTORE', KEYS[2], 0, redis.call('DUMP', KEYS[1]))"
    replies = local.ask(local.open(), "HSET {a}1 f v", ["EVAL", script, 2, "{a}1", "{a}2"], "HGET {a}2 f")
    assert replies == b":1\r\n+OK\r\n$1\r\nv\r\n"


@pytest.mark.parametrize(
    "write", [native.put(b"key", b"a", tags=[b"tag"]), native.call_of(b"key", "set.add", [[b"\3a"]], tags=[b"tag"])]
)
def test_a_restored_key_keeps_its_tags(write):
    local = Local()
    session = local.open()
    local.native([write[0], 1, *write[2:]])
    assert local.ask(session, ["RESTORE", "new", 0, dump_of(local, session)]) == OK
    fetch = native.fetch(b"new")
    ((kind, _, *fields),) = fetch.requests
    assert fetch.finish(local.native([kind, 1, *fields])).tags == [b"tag"]


def test_only_one_of_two_large_restores_wins_and_no_read_sees_a_part():
    local = Local(value_limit_bytes=4 * 1024 * 1024)
    reader, *writers = [local.open() for _ in range(3)]
    local.ask(reader, ["RPUSH", "key", *range(20_000)])
    payload = dump_of(local, reader)
    for writer in writers:
        local.send(writer, ["RESTORE", "new", 0, payload])
    assert {local.ask(reader, "LLEN new") for _ in range(200)} == {b":0\r\n", b":20000\r\n"}
    assert sorted(local.settle(writer).split()[0] for writer in writers) == [b"+OK", b"-BUSYKEY"]
    assert dump_of(local, reader, "new") == payload


def test_a_damaged_or_incomplete_payload_is_refused():
    payload = _payload(0, 0, 2, PAYLOAD_RAW, b"a")
    for at, byte in enumerate(payload):
        for damaged in (payload[:at], payload[:at] + bytes([byte ^ 1]) + payload[at + 1 :]):
            assert _refusal(damaged).startswith("-ERR DUMP payload version or checksum are wrong")


def test_version_1_is_read_and_a_later_one_is_refused():
    first, later = (b"\xffdyna%c\2\0\3\xc4\2\3f\1\xc4\1v" % version for version in (1, 2))
    local = Local()
    restore = ["RESTORE", "key", 0, first + zlib.crc32(first).to_bytes(4)]
    assert local.ask(local.open(), restore, "HGET key f") == OK + b"$1\r\nv\r\n"
    assert "it has version 2" in _refusal(later + zlib.crc32(later).to_bytes(4))


@pytest.mark.parametrize("scalars", [
    (), (0, 0, 0), (0, 0, 2, 255, b"a"), (0, 0, 2, PAYLOAD_RAW, 5), (99, 0, 1, b"a"), (None, 0, 0), (SET, 0, 0),
    (SET, 0, 2**60), (SET, -1, 1), (SET, 0, 2, b"a"), (SET, 0, 1, b"a", b"b"), (SET, 0, 1, [b"a"]),
    (SET, 1, 1, 7, b"a"), (HASH, 0, 2, b"a", 0), (SORTED_SET, 0, 2, float("nan"), b"a"),
])  # fmt: skip
def test_invalid_content_with_a_right_checksum_is_refused(scalars):
    assert _refusal(_payload(*scalars)).startswith("-ERR Bad data format: ")


def test_a_size_or_ttl_beyond_the_limit_is_refused():
    assert "maximum allowed size" in _refusal(_payload(0, 0, 2, PAYLOAD_RAW, bytes(70_000)))
    assert "expected at most" in _refusal(_payload(SET, 0, 2, b"a" * 35_000, b"b" * 35_000))
    assert "invalid expire time" in _refusal(_payload(SET, 0, 1, b"a"), ttl=2**63 - 1)
