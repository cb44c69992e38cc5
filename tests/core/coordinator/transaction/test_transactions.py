"""Coalesced writes, batches and programs give what their operations would give one by one, and do so in one step."""

from random import Random

import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import (
    BATCH,
    COMMAND,
    DELETE,
    DONE,
    ERROR,
    EVENTS,
    FLAG_APPEND,
    FLAG_LENGTH,
    FORWARD,
    GET,
    INCREMENT,
    INVALIDATE,
    LISTEN,
    MISS,
    NUMBER,
    PUBLISH,
    READ,
    RESULT,
    SET,
    TOUCH,
    TRANSACT,
    VALUE,
    WRITE,
)
from dynacache.config import Config, StorageSettings
from dynacache.core.coordinator.transaction.programs import REQUESTS_LIMIT, Interrupted
from dynacache.core.runtime.misses import MISSED_IN_TRANSACTION
from dynacache.core.security.grants import Grant, TokenRole
from dynacache.core.security.rules import authorize
from dynacache.core.versioning.records import packed
from dynacache.errors import (
    CrossPartition,
    InvalidRequest,
    LevelNotAvailable,
    NotEnoughReplicas,
    OutOfMemory,
    PermissionDenied,
    TimedOut,
    TransactionTooLarge,
    WrongType,
    error_from_code,
)
from dynacache.types import Level, WriteCondition
from tests.core.coordinator.transaction.programs import A, B, C, call, put, run, teach, value
from tests.fake_cluster import CLIENT, FakeCluster

RAW = 1


def transact(cluster, keys, program=None, name="n1", token=""):
    return cluster.ask(name, [TRANSACT, keys, "test", program, token], 0.05)


def sent(cluster, kind):
    return [message for *_, message in cluster.seen if message[0] == kind]


def drawn(random, key, only_accumulates):
    """Return a random request. Most suit the kind of key that the key's last letter stands for."""
    member, number = b"%d" % random.randrange(4), random.randrange(-3, 9)
    kinds = [
        [
            [INCREMENT, key, number],
            [INCREMENT, key, number],
            [INCREMENT, key, random.choice([0.5, 2**62, number]), 0, 0, 900_000],
        ],
        [
            call(key, "list.push_left", [member, b"x"]),
            call(key, "list.push_right", [member]),
            call(key, "list.pop_left", 2),
            call(key, "list.pop_right", 1),
            call(key, "list.set", 1, member),
        ],
        [
            call(key, "hash.set", [member, RAW, b"%d" % number]),
            call(key, "hash.increment", member, number),
            call(key, "hash.remove", [member]),
        ],
        [
            call(key, "sorted_set.add", [number, member, 1, b"0"], random.choice([0, 0, 0, 16])),
            call(key, "sorted_set.increment", member, number),
            call(key, "sorted_set.pop_min", 1),
        ],
        [call(key, "set.add", [member, b"0"]), call(key, "set.remove", [member, b"0"])],
    ]
    others = [
        put(key, member, random.choice([0, 500_000]), random.choice([0, FLAG_APPEND])),
        [DELETE, key],
        [TOUCH, key, random.choice([-1, 300_000, 800_000])],
        [GET, key],
        [GET, key, 0, 0, FLAG_LENGTH],
        call(key, "list.range"),
        put(key, b"new", condition=WriteCondition.IF_ABSENT),
    ]
    if not only_accumulates and random.random() < 0.35:
        return random.choice(others)
    return random.choice(kinds[key[-1] % 5] if random.random() < 0.95 else random.choice(kinds))


def essence(reply):
    """Drop what may differ between two clusters: the reason for a miss, and the text of an error."""
    return reply[:1] if reply[0] == MISS else reply[:2] if reply[0] == ERROR else list(reply)


def contents(cluster, key):
    reads = [
        [GET, key],
        *(call(key, name) for name in ("list.range", "hash.get_all", "sorted_set.range", "set.members")),
    ]
    replies = [essence([reply[0], *reply[2:]]) for reply in cluster.ask_many("n1", reads, 0.02)]
    return [
        sorted(map(repr, each[1])) if at in (2, 4) and each[0] == RESULT else each for at, each in enumerate(replies)
    ]


@pytest.mark.parametrize("way", ["coalesced", "program"])
def test_operations_together_give_what_they_give_one_by_one(way):
    together, singly, random = teach(FakeCluster(repair=False)), FakeCluster(repair=False), Random(7)
    keys = [qualify("", b"{t}%d" % number) for number in range(5)]
    for _ in range(60):
        chosen, requests = random.sample(keys, 1 if way == "coalesced" else 2), []
        for _ in range(random.randrange(1, 7)):
            request = drawn(random, random.choice(chosen), way == "coalesced" and random.random() < 0.8)
            requests += [request] * random.choice([1, 1, 3])
        name = random.choice(list(together.nodes))
        if way == "coalesced":
            replies = together.ask_many(name, [list(each) for each in requests], 0.1)
            replies = [[reply[0], *reply[2:]] for reply in replies]
        else:
            replies = transact(together, chosen, requests, name).result
        expected = [singly.ask(name, list(each), 0.01) for each in requests]
        assert list(map(essence, replies)) == [essence([each[0], *each[2:]]) for each in expected], requests
        for key in chosen:
            first, *others = [together.record(each, key) for each in together.nodes]
            assert all(packed.same(first, other) for other in others), requests
            assert contents(together, key) == contents(singly, key), requests
    assert all(len(replies) == 1 for replies in together.replies.values())


def from_many(cluster, name, requests):
    """Send each request on a connection of its own in one turn, and return the effects."""
    received = [(CLIENT + 1 + at, [[each[0], 1, *each[1:]]]) for at, each in enumerate(requests)]
    return cluster.nodes[name].handle(cluster.instant(name), received)


def test_writes_from_many_connections_are_one_change_after_the_first_plain_additions():
    cluster = FakeCluster()
    first, second, _ = cluster.owners(A)
    cluster.ask_many(first, [[INCREMENT, A, 1], call(B, "list.push_right", [b"x"])])
    requests = [[INCREMENT, A, 1], call(B, "list.push_right", [b"y"]), call(B, "list.pop_left", 1)] * 20
    sends = from_many(cluster, first, requests).sends
    flight, write, proposal = sends[cluster.nodes[first].links.link(second).connection]
    assert (flight[6][::2], write[6][::2], proposal[6][::2]) == ([A, B], [A], [B])


def test_forwarded_writes_from_many_connections_keep_their_replies_and_survive_a_refusal():
    cluster = FakeCluster()
    first, second, _ = cluster.owners(A)
    for is_refused, start in ((False, 0), (True, 10)):
        cluster.nodes[first].cluster.state.is_drained = is_refused
        replies = cluster.ask_many(second, [[INCREMENT, A, 1] for _ in range(10)])
        assert [reply.value - start for reply in replies] == list(range(1, 11))
    cluster.nodes[first].cluster.state.is_drained = False
    ((_, forward),) = from_many(cluster, second, [[INCREMENT, A, number] for number in range(20)]).shared
    assert [message[3] for message in forward[4]] == list(range(20))


def test_each_connection_gets_its_own_reply_or_error():
    cluster = FakeCluster(1, copies=1)
    requests = [[INCREMENT, A, 2**63 - 3], [INCREMENT, A, 1], [INCREMENT, A, 5], call(A, "set.add", [b"x"])]
    sends = from_many(cluster, "n1", [*requests, [INCREMENT, A, "x"], [INCREMENT, A, 1]]).sends
    assert [sends[CLIENT + 1 + at][0][::2] for at in range(6)] == [
        (NUMBER, 2**63 - 3),
        (NUMBER, 2**63 - 2),
        (ERROR, InvalidRequest.code),
        (ERROR, WrongType.code),
        (ERROR, InvalidRequest.code),
        (NUMBER, 2**63 - 1),
    ]


def test_a_flush_follows_the_writes_that_its_connection_sent_before_it():
    cluster = FakeCluster(1, copies=1)
    cluster.ask_many("n1", [[INCREMENT, A, 1], [INCREMENT, A, 1], [INVALIDATE, 102]], 1.0)
    assert cluster.ask("n1", [GET, A])[0] == MISS


def test_writes_that_do_not_fit_together_run_one_by_one():
    cluster = FakeCluster(1, Config(storage=StorageSettings(limit_bytes=2_000_000, eviction="noeviction")), copies=1)
    engine = cluster.nodes["n1"].engine
    large = bytes((engine.budget.limit_bytes - engine.budget.used_bytes) * 2 // 5)
    pushes = [call(A, "list.push_right", [each]) for each in (large, large, large, b"small")]
    replies = cluster.ask_many("n1", [*pushes, call(A, "list.length")])
    assert [reply[2] for reply in replies] == [1, 2, OutOfMemory.code, 3, 3]


def test_an_unconfirmed_change_is_uncertain_for_every_write_and_not_repeated():
    cluster = FakeCluster()
    first, *others = cluster.owners(A)
    cluster.ask(first, [INCREMENT, A, 1])
    cluster.paused |= set(others)
    replies = cluster.ask_many(first, [[INCREMENT, A, 1] for _ in range(3)], 3.0)
    assert [(reply[0], error_from_code(reply.code, "").definite) for reply in replies] == [(ERROR, False)] * 3
    assert cluster.ask(first, [GET, A, Level.ONE], 3.0).payload == b"\x04"


def test_a_transaction_can_sort_the_many_members_that_it_has_written():
    cluster = FakeCluster(1, copies=1)
    add = call(A, "sorted_set.add", [part for number in range(5_000) for part in (number, b"%d" % number)])
    for added in (5_000, 0):
        replies = cluster.ask_many("n1", [list(add), call(A, "sorted_set.pop_min", 0), call(A, "sorted_set.size")])
        assert [reply.result for reply in replies] == [added, [], 5_000]
    assert cluster.ask("n1", [BATCH, [add, call(A, "sorted_set.range", 0, 1)]]).answers[1] == [RESULT, [b"0", 0.0]]


def test_a_batch_reads_its_own_writes():
    cluster = FakeCluster()
    requests = [[GET, A], put(A, b"1"), [INCREMENT, A, 2], [TOUCH, A, 500], [DELETE, B], [GET, A]]
    replies = cluster.ask("n2", [BATCH, requests]).answers
    assert [reply[0] for reply in replies] == [MISS, DONE, NUMBER, DONE, DONE, VALUE]
    assert replies[-1][2] == b"\x03" == value(cluster, A)
    assert cluster.ask("n2", [BATCH, [put(B, b"1"), put(B, b"2", condition=WriteCondition.IF_ABSENT)]]).refused == [1]
    cluster.run(0.5)
    assert value(cluster, A) is value(cluster, B) is None


def transfer(scope, _):
    """Move one unit from A to B by reading and overwriting both."""
    found = [run(scope, [GET, key]) for key in (A, B)]
    left, right = [int(reply[2]) if reply[0] == VALUE else 0 for reply in found]
    run(scope, put(A, b"%d" % (left - 1)))
    run(scope, put(B, b"%d" % (right + 1)))
    return right


def test_programs_through_all_nodes_are_isolated():
    cluster = teach(FakeCluster(5), transfer)
    for _ in range(4):
        for name in cluster.nodes:
            cluster.ask(name, [TRANSACT, [A, B], "test"], 0.0003)
    cluster.run(0.3)
    assert sorted(reply.result for (reply,) in cluster.replies.values()) == list(range(20))
    assert (value(cluster, A), value(cluster, B)) == (b"-20", b"20")


def test_undeclared_keys_are_read_in_one_round_and_a_program_cannot_catch_the_restart():
    attempts = []

    def stubborn(scope, _):
        attempts.append(1)
        try:
            run(scope, [INCREMENT, C, 1])
            return [run(scope, [GET, qualify("", b"{t}%d" % number)])[0] for number in range(40)]
        except Interrupted:
            return "caught"

    cluster = teach(FakeCluster(), stubborn)
    cluster.ask("n1", put(qualify("", b"{t}7"), b"x"))
    first = cluster.owners(A)[0]
    cluster.nodes[first].engine.store.remove(cluster.partition(A), qualify("", b"{t}7"))
    assert transact(cluster, [C]).result == [MISS] * 7 + [VALUE] + [MISS] * 32
    assert (len(attempts), value(cluster, C)) == (3, b"\x01")


def test_a_program_that_only_writes_reads_nothing_and_sends_one_message():
    cluster = teach(FakeCluster())
    cluster.seen.clear()
    transact(cluster, [A, B], [put(A, b"1"), put(B, b"2", 900), [TOUCH, B, 5_000], put(A, b"3"), [GET, A]])
    assert not sent(cluster, READ)
    assert [message.payload[::2] for message in sent(cluster, WRITE)] == [[A, B]] * 2


@pytest.mark.parametrize(
    ("ending", "error"),
    [
        (lambda scope: run(scope, [GET, b"elsewhere"]), CrossPartition),
        (lambda scope: [scope.run((GET, 0, A)) for _ in range(REQUESTS_LIMIT)], TransactionTooLarge),
        (lambda scope: 1 / 0, InvalidRequest),
        (lambda scope: scope.discard(), None),
    ],
)
def test_a_program_that_is_abandoned_has_no_effect(ending, error):
    def abandoned(scope, _):
        run(scope, put(A, b"x"))
        run(scope, [PUBLISH, b"news", RAW, b"x"])
        return ending(scope)

    cluster = teach(FakeCluster(1, copies=1), abandoned)
    turn = cluster.nodes["n1"].turn
    turn.raises_bugs = False
    assert transact(cluster, [A])[:3:2] == ([ERROR, error.code] if error else [RESULT, None])
    assert turn.bugs.count == (error is InvalidRequest)
    assert cluster.record("n1", A) is None
    assert not cluster.nodes["n1"].push.channels.published


@pytest.mark.parametrize(
    "fields", [[], [[], "test"], [[7], "test"], [[b""], "test"], [[A], "other"], [[A], "test", [], "", 9], [[A], []]]
)
def test_malformed_programs_are_refused(fields):
    assert teach(FakeCluster(1, copies=1)).ask("n1", [TRANSACT, *fields]).code == InvalidRequest.code


def test_a_program_needs_a_quorum_to_read():
    cluster = teach(FakeCluster())
    first, *others = cluster.owners(A)
    cluster.paused |= set(others)
    assert cluster.ask(first, [TRANSACT, [A], "test", [put(B, b"x"), [GET, A]]], 3.0).code == TimedOut.code
    assert cluster.ask(first, [TRANSACT, [A], "test", [put(B, b"x"), [GET, A]]], 3.0).code == NotEnoughReplicas.code
    assert cluster.record(first, B) is None


def test_a_message_is_published_once_the_writes_have_reached_their_level():
    cluster = teach(FakeCluster())
    first = cluster.owners(A)[0]
    cluster.ask(first, [LISTEN, 5, b"", [b"news"], []])
    cluster.ask(first, [TRANSACT, [A], "test", [put(A, b"x"), [PUBLISH, b"news", RAW, b"hello"]]], 0.0)
    assert not cluster.nodes[first].push.channels.published
    cluster.run(0.1)
    assert cluster.replies[cluster.next_rid - 1][0].result == [[DONE, True], [NUMBER, 1]]
    assert b"hello" in cluster.ask(first, [EVENTS, 5, 0, 0]).events


def test_a_program_has_the_rights_of_its_senders_token():
    grant = Grant("reader", TokenRole.READ, bytes(32), prefixes=(b"{t}a",))
    cluster = teach(FakeCluster())
    for node in cluster.nodes.values():
        node.programs.tokens.set_file([grant])
    replies = transact(
        cluster, [A], [[GET, A], [GET, B], put(A, b"x"), [PUBLISH, b"c", RAW, b""]], token=grant.id
    ).result
    assert list(map(essence, replies)) == [[MISS], *[[ERROR, PermissionDenied.code]] * 3]
    assert transact(cluster, [A], [], token="unknown").code == PermissionDenied.code
    authorize(grant, [TRANSACT, 1, [A], "test", [], grant.id], None)
    for forged in ([[A], "test", []], [[A], "test", [], "another"], [[B], "test", [], grant.id]):
        with pytest.raises(PermissionDenied):
            authorize(grant, [TRANSACT, 1, *forged], None)


@pytest.mark.parametrize(
    ("before", "write", "changes"),
    [
        (call(A, "set.add", [b"x"]), call(A, "set.add", [b"x"]), False),
        (call(A, "set.add", [b"x"]), call(A, "set.add", [b"x", b"y"]), True),
        (call(A, "set.add", [b"x"]), [BATCH, [call(A, "set.add", [b"y"]), call(A, "set.remove", [b"y"])]], True),
        (call(A, "sorted_set.add", [1, b"x"]), call(A, "sorted_set.add", [1, b"x"]), False),
        (call(A, "sorted_set.add", [1, b"x"]), call(A, "sorted_set.add", [2, b"x"]), True),
        (call(A, "hash.set", [b"f", RAW, b"x"]), call(A, "hash.set", [b"f", RAW, b"x"]), True),
        (put(B, b"x"), [DELETE, A], False),
        (put(A, b"x"), put(A, b"x"), True),
        (put(A, b"x", 9_000), [TOUCH, A, 20_000], True),
        (put(A, b"x", 150), [GET, B], True),
    ],
)
def test_a_version_changes_only_with_the_content(before, write, changes):
    cluster = teach(FakeCluster(), lambda scope, _: scope.version(A))
    first = cluster.owners(A)[0]
    cluster.ask(first, list(before), 0.02)
    version = transact(cluster, [A]).result
    assert ERROR not in [reply[0] for reply in cluster.ask_many(first, [list(write), list(write)])]
    assert (transact(cluster, [A]).result != version) == changes


def test_a_program_on_one_key_of_a_strong_namespace():
    key = qualify("s", b"k")

    def double(scope, _):
        assert run(scope, call(key, "set.size"))[:2] == [ERROR, LevelNotAvailable.code]
        found = run(scope, [GET, key])
        number = 2 * int(found[2]) if found[0] == VALUE else 1
        run(scope, put(key, b"%d" % number))
        return number

    cluster = teach(FakeCluster(), double)
    cluster.run(3.0)
    assert cluster.ask("n1", [COMMAND, "namespace_set", {"name": "s", "options": {"mode": "strong"}}], 2.0)[0] != ERROR
    cluster.pinned = True  # competing proposers
    rids = range(cluster.next_rid, cluster.next_rid + 9)
    for name in list(cluster.nodes) * 3:
        cluster.ask(name, [TRANSACT, [key], "test"], 0.0004)
    cluster.run(1.0)
    assert sorted(cluster.replies[rid][0].result for rid in rids) == [2**power for power in range(9)]
    assert transact(cluster, [key, qualify("s", b"other")]).code == CrossPartition.code
    assert transact(teach(cluster), [key], [put(key, b"lost"), [GET, A]]).code == CrossPartition.code
    assert value(cluster, key) == b"256"
    answers = {name: [miss[-1] for miss in node.turn.misses.latest] for name, node in cluster.nodes.items()}
    assert [each == [{name: MISSED_IN_TRANSACTION}] for name, each in answers.items() if each] == [True]


@pytest.mark.timeout(10)
@pytest.mark.parametrize(
    ("write", "total"),
    [([TOUCH, -1, A, 60_000], 6), ([SET, -1, *put(A, b"10", 0, 0, WriteCondition.IF_ABSENT)[1:]], 16)],
)
def test_a_write_that_has_no_hop_left_waits_for_a_forwarded_one(write, total):
    """It is served here, so it can neither travel with the earlier write nor follow itself."""
    cluster = FakeCluster()
    _, second, third = cluster.owners(A)
    node = cluster.nodes[second]
    frames = [
        [FORWARD, node.turn.clock.last, node.cluster.digest, hops, [request]]
        for hops, request in ((1, write), (node.dispatcher.settings.forward_hops, [INCREMENT, -2, A, 5]))
    ]
    cluster.perform(second, node.handle(cluster.instant(second), [(cluster.inbound(second, third), frames)]))
    cluster.run(0.2)
    assert cluster.ask(second, [INCREMENT, A, 1]).value == total
