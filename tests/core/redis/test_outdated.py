"""A write that is refused for its size leaves a miss, unless it has a condition or nothing may be evicted."""

import pytest

from tests.core.redis.local import Local

LIMIT_BYTES = 100_000
HALF = b"x" * (LIMIT_BYTES // 2 + 1)
VALUES = pytest.mark.parametrize("value", [bytes(LIMIT_BYTES + 1), bytes(17 * LIMIT_BYTES)], ids=["large", "huge"])
READS = {"a": "GET {t}a", "b": "GET {t}b", "c": "GET c", "f": "HGET {t}h f", "g": "HGET {t}h g"}


def missing_after(commands, value, settings=None):
    """Return the names of the values that are missing, as the same pipeline sees them."""
    local = Local(value_limit_bytes=LIMIT_BYTES)
    node = local.node
    node.catalogue.merge(*node.namespaces.change("", settings or {}, None, node.turn.timestamp()))
    session = local.open()
    local.ask(session, "MSET {t}a old {t}b old c old", "HSET {t}h f old g old")
    sent = [[value if word == "VALUE" else word for word in command.split()] for command in commands.split(";")]
    refusal, _, reads = local.ask(session, *sent, "ECHO end", *READS.values()).partition(b"end\r\n")
    assert b"%d" % LIMIT_BYTES in refusal
    found = [line for line in reads.split() if line != b"$3"]
    return "".join(name for name, line in zip(READS, found, strict=True) if line == b"$-1")


@VALUES
@pytest.mark.parametrize(
    ("commands", "missing"),
    [
        ("SET {t}a VALUE", "a"),
        ("set c VALUE px 60000 get", "c"),
        ("SET c VALUE KEEPTTL", "c"),
        ("SETEX c 60 VALUE", "c"),
        ("GETSET c VALUE", "c"),
        ("MSET {t}a VALUE c new", "ac"),
        ("MSET {t}a new {t}b VALUE", "ab"),
        ("HSET {t}h f VALUE", "f"),
        ("HMSET {t}h g new f VALUE; EXPIRE {t}h 60", "fg"),
        ("MULTI; SET {t}a VALUE; EXEC", "a"),
        ("MULTI; HSET {t}h f VALUE; INCR n; EXEC", "f"),
        ("MULTI; MSET {t}a new {t}b VALUE; EXEC", "ab"),
        ("SET c VALUE; SET c new", ""),
        ("HSET {t}h f VALUE; HSET {t}h f new", ""),
        ("SET c VALUE NX", ""),
        ("SET c VALUE EX 60 xx", ""),
        ("SETNX c VALUE", ""),
        ("APPEND c VALUE", ""),
        ("HSETNX {t}h x VALUE", ""),
        ("WATCH c; MULTI; SET c VALUE; EXEC", ""),
        ("MULTI; SELECT 1; SET c VALUE; SELECT 0; EXEC", ""),
    ],
)
def test_what_a_refusal_evicts(commands, missing, value):
    assert missing_after(commands, value) == missing
    assert missing_after(commands, value, {"eviction": "noeviction"}) == ""


def test_a_transaction_evicts_only_what_it_has_not_replaced():
    commands = "MULTI; SET {t}a VALUE; SET {t}b VALUE; SET {t}b new; SET c new; EXEC"
    assert missing_after(commands, bytes(LIMIT_BYTES + 1)) == "a"


def test_a_transaction_that_is_refused_as_a_whole_evicts_all_that_it_was_to_replace():
    commands = ["MULTI", "SET {t}a new", *["SET other VALUE"] * 40, "HSET {t}h g new", "SET c new NX", "EXEC"]
    assert missing_after(";".join(commands), HALF) == "ag"


def test_every_portion_of_a_long_command_is_evicted():
    pairs = " ".join(f"{number} VALUE" for number in range(2_000))
    assert missing_after(f"MSET {{t}}a VALUE {pairs} c VALUE", bytes(1_000)) == "ac"
    assert missing_after(f"HSET {{t}}h {pairs} g VALUE", bytes(1_000)) == "g"


@pytest.mark.parametrize("key", ["inline", "{general}"])
@pytest.mark.parametrize("following", [[], ["EXPIRE KEY 60"]])
def test_a_field_that_no_longer_fits_in_its_hash_is_evicted(key, following):
    local = Local(value_limit_bytes=LIMIT_BYTES)
    session = local.open()
    local.ask(session, ["HSET", key, "f", "old", "g", bytes(LIMIT_BYTES - 10_000)])
    replies = local.ask(session, ["HSET", key, "f", bytes(20_000)], *(each.replace("KEY", key) for each in following))
    assert replies.startswith(b"-ERR the collection would take")
    assert replies.count(b"\r\n") == 1 + len(following)
    assert local.ask(session, ["HKEYS", key]) == b"*1\r\n$1\r\ng\r\n"
