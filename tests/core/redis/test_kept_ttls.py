"""A command keeps a key's TTL wherever Redis does, whatever the namespace's default, and keeps it sliding."""

import pytest

from dynacache.common.wire.messages import COMMAND, ERROR, PAYLOAD_RAW, PAYLOAD_SLIDING
from dynacache.core.redis import native
from tests.core.redis.local import Local


def configured(**settings):
    local = Local()
    assert local.native([COMMAND, 0, "namespace_set", {"name": "1", "options": settings}])[0] != ERROR
    session = local.open()
    local.ask(session, "SELECT 1")
    return local, session


@pytest.mark.parametrize("wrapped", [False, True])
@pytest.mark.parametrize("command", ["INCR k", "DECRBY k 2", "INCRBYFLOAT k 0.5", "APPEND k 1", "SETRANGE k 0 1"])
def test_only_a_new_key_gets_the_default_ttl(command, wrapped):
    local, session = configured(default_ttl_ms=86_400_000)
    commands = ["MULTI", command, command, "EXEC"] if wrapped else [command]
    local.ask(session, *commands)
    assert local.ask(session, "TTL k") == b":86400\r\n"
    local.ask(session, "SET k 0 EX 60", *commands)
    assert local.ask(session, "TTL k") == b":60\r\n"
    local.ask(session, "PERSIST k", *commands)
    assert local.ask(session, "TTL k") == b":-1\r\n"


def ttl_after_a_late_read(local, session, read):
    local.turn(20)
    local.ask(session, read)
    local.turn()
    return local.ask(session, f"TTL {read.split()[1]}")


@pytest.mark.parametrize(
    ("command", "key"),
    [
        ("SET {t}a 2 KEEPTTL", "{t}a"),
        ("SETRANGE {t}a 0 2", "{t}a"),
        ("SETBIT {t}a 0 1", "{t}a"),
        ("RENAME {t}a {t}b", "{t}b"),
        ("RENAME {t}a b", "b"),
        ("COPY {t}a b", "b"),
    ],
)
def test_a_value_keeps_sliding(command, key):
    local = Local()
    session = local.open()
    local.native(
        native.put(session.client.key(b"{t}a"), b"1", ttl_ms=100_000, payload_flags=PAYLOAD_RAW | PAYLOAD_SLIDING)
    )
    local.turn(10)
    local.ask(session, command)
    assert ttl_after_a_late_read(local, session, f"GET {key}") == b":100\r\n"


def test_a_renamed_collection_slides_by_its_whole_ttl():
    local, session = configured(default_ttl_ms=100_000, sliding=True)
    local.ask(session, "HSET a f 1")
    local.turn(10)
    local.ask(session, "RENAME a b")
    assert ttl_after_a_late_read(local, session, "HGETALL b") == b":100\r\n"
