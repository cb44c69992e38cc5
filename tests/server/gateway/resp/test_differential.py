"""The same random commands go to three nodes and to a real redis-server, and the replies must be equal.

``DYNACACHE_TEST_SEEDS=50`` runs more seeds.
"""

import os
from random import Random

import pytest

from dynacache.core.redis.commands import GROUPS
from dynacache.core.redis.table import COMMANDS
from tests.core.redis.dumped import KINDS
from tests.core.redis.random_commands import SETUP, TEMPLATES, Commands, Drawn, keys_of, tagged
from tests.server.gateway.resp.link import Link, error_of, words_of

pytestmark = [pytest.mark.slow, pytest.mark.processes]

SEEDS = int(os.environ.get("DYNACACHE_TEST_SEEDS", "3").split()[-1])
COMMANDS_PER_SEED = 900
TRANSACTIONS_PER_SEED = 120

_UNORDERED = {"KEYS", "HKEYS", "HVALS", "SMEMBERS", "SPOP", "SRANDMEMBER", "SUNION", "SINTER", "SDIFF"}
_UNORDERED |= {"HGETALL", "HRANDFIELD", "ZRANDMEMBER", "HSCAN", "SSCAN", "ZSCAN"}
_SECONDS = {"TTL": 1, "EXPIRETIME": 1, "PTTL": 1000, "PEXPIRETIME": 1000}
_KEY_FIRST = {"LINDEX", "BITCOUNT", "BITPOS", "GETEX", "HSCAN", "SSCAN", "ZSCAN"}
"""Redis answers these for a missing key without looking at the other arguments."""


def _in_order(command, reply):
    """Sort a reply whose order is arbitrary, keeping pairs together."""
    if isinstance(reply, tuple):
        return (reply[0], _in_order(command, reply[1])) if isinstance(reply[1], list) else reply
    if command.name.endswith("SCAN"):
        return reply[0], _sorted(reply[1], 1 if command.name == "SSCAN" else 2)
    has_pairs = command.name == "HGETALL" or (len(command.words) > 3 and "RAND" in command.name)
    return _sorted(reply, 2 if has_pairs and reply and not isinstance(reply[0], list) else 1)


def _sorted(items, width):
    return sorted(repr(items[at : at + width]) for at in range(0, len(items), width))


def agree(command, ours, theirs):
    """Whether two replies are the same, apart from the documented differences."""
    if ours == theirs:
        return True
    if error_of(ours).startswith("ERR"):  # arguments are checked before the key is looked at
        has_two_faults = error_of(theirs).startswith("WRONGTYPE") and "is not an integer" not in error_of(ours)
        if has_two_faults or (command.is_mutated and (error_of(theirs) or command.name in _KEY_FIRST)):
            return True
    if command.name in _SECONDS and isinstance(ours, int) and isinstance(theirs, int):
        return min(ours, theirs) > 0 and abs(ours - theirs) < 300 * _SECONDS[command.name]
    return command.name in _UNORDERED and _in_order(command, ours) == _in_order(command, theirs)


def _differences(commands, ours, theirs):
    queued = []
    for command, one, other in zip(commands, ours, theirs, strict=True):
        if command.name == "EXEC" and isinstance(one, list) and isinstance(other, list):
            yield from _differences(queued, one, other)
        elif not agree(command, one, other):
            yield command.words, one, other
        queued = [*queued, command] if one == ("+", "QUEUED") else []


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("seed", range(SEEDS))
def test_replies_equal_those_of_redis(connect, redis_port, seed, protocol):
    random = Random(f"{seed} {protocol}")
    commands, link, sent = Commands(random), connect(seed % 3, protocol), 0
    with Link(redis_port, protocol) as redis:
        prepare = ["FLUSHDB", "SELECT 1", "FLUSHDB", f"SELECT {random.choice([0, 0, 2])}", "FLUSHDB", *SETUP]
        assert link.pipeline(prepare) == redis.pipeline(prepare)
        while sent < COMMANDS_PER_SEED:
            batch = []
            for _ in range(random.choice([1, 1, 1, 5, 40])):
                batch += commands.transaction() if random.random() < 0.05 else [commands.draw()]
            words = [command.words for command in batch]
            found = list(_differences(batch, link.pipeline(words), redis.pipeline(words)))
            assert not found, f"(command, ours, Redis's) after {sent} commands: {found[0]}, in {words}"
            sent += len(batch)


@pytest.mark.parametrize("tag", [b"{all}", b""], ids=["hash tag", "colocated"])
@pytest.mark.parametrize("seed", range(SEEDS))
def test_watched_transactions_equal_those_of_redis(connect, cache, redis_port, seed, tag):
    """Another connection runs commands on the watched keys before each transaction."""
    random, protocol, aborted = Random(f"{seed} {tag}"), 2 + seed % 2, 0
    commands, ours = Commands(random), [connect(seed % 3, protocol) for _ in range(2)]
    if not tag:
        cache.namespace("9").configure({"colocated": True}, level="all")
    with Link(redis_port, protocol) as watcher, Link(redis_port, protocol) as other:

        def compare(who, batch):
            words = [command.words for command in batch]
            replies = ours[who].pipeline(words)
            found = list(_differences(batch, replies, (watcher, other)[who].pipeline(words)))
            assert not found, f"(command, ours, Redis's): {found[0]}, in {words}, after {between}"
            return replies

        between = []
        for who in (0, 1):
            compare(who, [Drawn(words_of(f"SELECT {0 if tag else 9}")), Drawn([b"FLUSHDB"])])
        compare(0, [tagged(words_of(command), tag) for command in SETUP])
        for _ in range(TRANSACTIONS_PER_SEED):
            between = [commands.on_keys(tag) for _ in range(random.randrange(3))]
            inside = [commands.on_keys(tag) for _ in range(random.choice([0, 1, 3, 12]))]
            if watched := [key for command in between + inside[:1] for key in keys_of(command.words)]:
                compare(0, [Drawn([b"WATCH", *watched])])
            compare(1, between)
            aborted += not isinstance(compare(0, [Drawn([b"MULTI"]), *inside, Drawn([b"EXEC"])])[-1], list)
    assert 0 < aborted < TRANSACTIONS_PER_SEED / 2


EDGES = """
SET n 9223372036854775807; INCR n; DECRBY n -9223372036854775808; INCRBY n 9223372036854775808; INCRBY n 01; INCRBY n +1
SET s a EX 9223372036854775807; EXPIRE s 9223372036854775807; PEXPIRE s 9223372036854775807; SETEX s 0 a; EXPIRE s 1 AB
SET s a EX; SET s a EX 10 PX 10; EXPIRE s 1 GT LT; SETRANGE s -1 a; SETBIT b 4294967296 1; SETBIT b 1 2; BITPOS b 2
SETBIT b 4294967295 1; BITCOUNT b; BITPOS b 1; GETBIT b 4294967295; DEL b; ZADD z 0.1 a; ZSCORE z a; ZADD z nan a
ZADD z 1e999 a; ZADD z 1_0 a; ZADD z INCR 1 a 2 b; ZRANGE z 0 1 LIMIT 0 1; ZRANGE z - + BYLEX WITHSCORES; ZUNION 0 z
SPOP e; SRANDMEMBER e; SADD e a; SRANDMEMBER e -3; SRANDMEMBER e; SPOP e; HSET h a b; HRANDFIELD h; HRANDFIELD no
HRANDFIELD h -2 WITHVALUES; ZRANDMEMBER z; ZRANDMEMBER z -2; PFADD p a b; PFMERGE q p no; PFCOUNT q; TYPE q
INCRBYFLOAT f inf; SET x a; SET x b EXAT 1 GET; GET x; SET x b NX PXAT 1; EXISTS x
GET; SELECT 16; SELECT -1; HELLO 4; HELLO x; AUTH a; SCAN x; SCAN 0 COUNT 0; FLUSHDB x; MULTI; MULTI; WATCH a; GET; EXEC
WATCH s; SET s b; MULTI; SET s c; EXEC; WATCH s; MULTI; SET s d; EXEC; WATCH s no; MULTI; GET s; EXEC; UNWATCH
WATCH h; HDEL h a; MULTI; EXEC; SADD e a b; WATCH e; SREM e a; MULTI; DEL e; EXEC; CLIENT; RESET
FLUSHALL; RANDOMKEY; SET only 1; RANDOMKEY; SCAN 0 COUNT 4000 TYPE string; SCAN 0 COUNT 4000 TYPE list; UNSUBSCRIBE
SUNSUBSCRIBE; SUNSUBSCRIBE a; PUBSUB SHARDNUMSUB none; PUBSUB SHARDCHANNELS none*; PUBSUB SHARDCHANNELS a b
"""


@pytest.mark.parametrize("protocol", [2, 3])
def test_edge_cases_equal_those_of_redis(connect, redis_port, protocol):
    link = connect(1, protocol)
    with Link(redis_port, protocol) as redis:
        redis("FLUSHALL")
        for command in EDGES.strip().replace("\n", ";").split(";"):
            assert link(command) == redis(command), command


RESTORES = """
DUMP none; RESTORE key 0 @; RESTORE key 0 @ REPLACE; TYPE key; TTL key; RESTORE key 0 @ absttl replace; TTL key
RESTORE key 900000 @ REPLACE; PERSIST key; RESTORE key 4000000000000 @ REPLACE ABSTTL; PERSIST key
RESTORE key 1 @ ABSTTL; RESTORE key 1 @ ABSTTL REPLACE; EXISTS key; RESTORE key 1 @ ABSTTL; RESTORE key -1 @
RESTORE key x @; RESTORE key 0 @ OTHER; RESTORE key 0 @ FREQ; RESTORE key 0 @ FREQ 256; RESTORE key 0 @ IDLETIME -1
RESTORE key 0 @ FREQ 1 IDLETIME 1; RESTORE key 0; EXISTS key; SADD key other; RESTORE key 0 @ REPLACE IDLETIME 5
MULTI; DEL key; RESTORE key 0 @ FREQ 5; RESTORE key 0 @; EXEC
"""
"""``@`` stands for the server's own payload."""


@pytest.mark.parametrize("kind", KINDS.values(), ids=list(KINDS))
def test_dump_and_restore_equal_those_of_redis(link, redis_port, kind):
    def replies_of(server):
        *_, payload = server.pipeline(["FLUSHDB", kind.write, "EXPIRE key 900", "DUMP key"])
        commands = [*RESTORES.strip().replace("\n", ";").split(";"), kind.read]
        return [(each, server([payload if word == "@" else word for word in each.split()])) for each in commands]

    with Link(redis_port) as redis:
        assert replies_of(link) == replies_of(redis)
        assert "`dynacache import`" in error_of(link("RESTORE", "new", 0, redis("DUMP key")))


def test_every_data_command_is_compared_and_has_the_arity_and_keys_of_redis(link, redis_port):
    compared = set((TEMPLATES + EDGES + RESTORES).replace("|", " ").replace(";", " ").split())
    data = {row.name for row in COMMANDS.values() if row.group in GROUPS[:-6] and row.words == 1}
    assert data - compared == {"SUBSCRIBE", "PSUBSCRIBE", "PUNSUBSCRIBE", "SSUBSCRIBE"}
    with Link(redis_port) as redis:
        for name in sorted(data):
            (ours,), (theirs,) = link("COMMAND", "INFO", name), redis("COMMAND", "INFO", name)
            assert ours[:2] + ours[3:6] == theirs[:2] + theirs[3:6]
        known = {name.upper().partition(b"|")[0] for name in redis("COMMAND LIST")}
    answers = {
        name: error_of(link(name, *"x" * 9))
        for name in sorted(known - {b"QUIT", b"RESTORE-ASKING"})
        if name not in COMMANDS
    }
    assert [name for name, text in answers.items() if "supported" not in text] == []


KEY_QUERIES = """
GET a b; PING a; NOSUCHCOMMAND a; CLIENT ID; SPUBLISH a b; WATCH a b; EVAL x 0; EVAL x 1 a b; EVAL x 2 a; EVALSHA x y a
ZUNION 0 a; ZUNION 3 a; ZUNIONSTORE d 0 a; ZUNIONSTORE d 3 a; SORT a STORE b STORE c; SORT a GET STORE BY x
SORT a LIMIT STORE 1 STORE; SORT_RO a STORE b
"""


def _routing(description):
    """The parts of a command's description by which cluster clients find its keys and choose its nodes."""
    flags = {flag for _, flag in description[2]} & {"readonly", "write", "movablekeys", "pubsub"}
    tips = set(description[7]) - {b"nondeterministic_output_order"}
    has_numkeys = COMMANDS[description[0].upper()].numkeys_at
    searches = [specification[-4:] for specification in description[8]] if has_numkeys else []
    return flags, description[3:6], tips, searches


def test_clients_route_commands_as_they_do_with_redis(link, redis_port):
    names = [row.name for row in COMMANDS.values() if row.group not in ("Connection", "Cluster", "Sentinel")]
    names.remove("COMMAND")
    commands = Commands(Random(1))
    calls = [drawn.words for drawn in (commands.draw() for _ in range(1000)) if not drawn.is_mutated]
    calls = [words for words in calls if len(words) > 1]
    calls += map(words_of, KEY_QUERIES.strip().replace("\n", ";").split(";"))
    queries = [["COMMAND", "GETKEYS", *words] for words in calls]
    with Link(redis_port) as redis:
        ours = {each[0]: _routing(each) for each in link("COMMAND", "INFO", *names)}
        theirs = {each[0]: _routing(each) for each in redis("COMMAND", "INFO", *names)}
        # Redis 7.0 suggests splitting MSETNX, which would not be atomic.
        theirs[b"msetnx"][2].clear()
        assert ours == theirs
        for query, one, other in zip(queries, link.pipeline(queries), redis.pipeline(queries), strict=True):
            assert one == other, query


_ADDITIONS = (
    *("INCR {}", "INCRBY {} 200", "decr {}", "INCRBY {} 9223372036854775807", "INCRBY {} x", "SADD {} a"),
    *("HSET {} f text", "HSET {} f 1 g 2", "HMSET {} f 1", "HINCRBY {} f 3", "LPUSH {} a", "RPUSH {} a b"),
    *("ZADD {} 1 a", "ZADD {} 2 a 3 b", "ZADD {} XX 1 c", "ZINCRBY {} 0.5 a"),
)
_EXPIRES = (
    *("EXPIRE {} 1000", "expire {} 2000", "PEXPIRE {} 3000000", "EXPIRE {} 0", "EXPIRE {} 4000 NX"),
    *("EXPIREAT {} 3000000000", "pexpireat {} 3100000000000", "EXPIREAT {} 1000"),
)
_BETWEEN = ("DEL {}", "DEL {}", "SET {} 5", "SET {} text", "PERSIST {}")


@pytest.mark.parametrize("seed", range(SEEDS))
def test_additions_with_expire_equal_those_of_redis(connect, redis_port, seed):
    """Two keys take every type, so that many additions fail and leave their ``EXPIRE`` to run alone."""
    random = Random(seed)
    protocol = 2 + seed % 2
    link = connect(seed % 3, protocol)
    with Link(redis_port, protocol) as redis:
        redis("FLUSHDB")
        for _ in range(150):
            batch = []
            for key in random.choices("ab", k=random.randint(1, 4)):
                pair = [random.choice(_ADDITIONS), random.choice(_EXPIRES)]
                texts = random.choice([pair, pair * 2, ["MULTI", *pair, "EXEC"], [random.choice(_BETWEEN)]])
                batch += [Drawn(words_of(text.format(key))) for text in texts]
            batch += [Drawn(words_of(f"{name} {key}")) for key in "ab" for name in ("TTL", "TYPE")]
            words = [command.words for command in batch]
            found = list(_differences(batch, link.pipeline(words), redis.pipeline(words)))
            assert not found, f"(command, ours, Redis's): {found[0]}, in {words}"
