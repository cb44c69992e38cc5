"""An addition gives what its transaction does by the general rules, and only if that needs no read."""

import copy
from collections import Counter
from random import Random
from unittest.mock import patch

import pytest

from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.common import fast_paths
from dynacache.common.datatypes.additions import PUTS, count, put
from dynacache.common.datatypes.counter import increment
from dynacache.common.datatypes.operations import HASH, OPERATIONS
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.collections.record import held
from dynacache.common.wire.messages import CALL, INCREMENT
from dynacache.common.wire.requests import RESULT_AT
from dynacache.core.coordinator.transaction.read_policy import read_need
from dynacache.core.coordinator.transaction.transaction import Transaction
from dynacache.errors import InvalidRequest
from tests.common.versioning.collections.calls import BY_NAME, run
from tests.core.coordinator.direct.rig import without_direct_writes
from tests.fake_cluster import FakeCluster

NOW_MS = 1_700_000_000_000
TIME = NOW_MS << 16


def draw(random, requests, operation, key):
    ttl_ms = random.choice([0, 0, 0, 0, 30, 9_000, 9_000])
    ttl, tags = ttl_ms / 1000 or None, [b"t"] * (random.random() < 0.02)
    if random.random() < 0.08:
        others = [requests.delete(key)] * 4 + [requests.set(key, 3, ttl=ttl or 0.05), requests.invalidate_tag("t")]
        return random.choice(others).message
    if operation is None:
        return requests.increment(key, random.choice([1, 1, -300, 2**62]), ttl=ttl).message
    items = [b"%d" % random.randrange(20) for _ in range(random.choice([0, 1, 1, 1, 3, 9]))]
    if OPERATIONS[operation].type_code == HASH:
        items = [part for each in items for part in (each, 1, random.randbytes(random.randrange(3)))]
    return [CALL, 0, key, operation, [items], 0, 0, ttl_ms, tags]


def directly(context, update):
    request, now_ms = update.request, context.turn.now_ms
    if update.held is None or request.tags or request.operation not in (INCREMENT, CALL):
        return None
    update.time = update.time or context.turn.timestamp()
    issuer = copy.copy(context.local.issuer)
    when = update.time, now_ms + request.ttl_ms if request.ttl_ms else None, now_ms
    if request.operation == INCREMENT:
        result = count(update.held, issuer, request.delta, *when)
    else:
        result = put(update.held, issuer, request.call, request.arguments, *when)
    assert issuer == context.local.issuer
    return result


@pytest.mark.parametrize("operation", [None, *PUTS])
def test_an_addition_equals_its_transaction(operation):
    apply, expected, found, is_taken = Transaction.apply, [], [], Counter()

    def compare(self, update, calls=None):
        direct = directly(self.context, update)
        is_taken[direct is not None] += 1
        if direct is None:
            return apply(self, update, calls)
        found.append((*direct, False))
        request = update.request
        need = read_need(request, self.route, self.context.cluster, update.held, may_check=request.names_ttl)
        change = apply(self, update, calls)
        expected.append((change.stored, change.replicated, change.reply[RESULT_AT], need.reads or bool(self.wanted)))
        return change

    cluster, random = without_direct_writes(FakeCluster()), Random(operation or 0)
    requests = Requests(Options(), b"c" * 8)
    with patch.object(Transaction, "apply", compare), patch.object(fast_paths, "enabled", False):
        for step in range(200):
            kind, _, *fields = draw(random, requests, operation, b"k%d" % (step // 20))
            cluster.ask("n1", [kind, *fields], 0.01)
    assert found == expected
    assert min(is_taken[True], is_taken[False]) > 20


def test_only_a_marked_ttl_is_extended_and_none_is_shortened():
    issuer = ActorIssuer(1)
    unmarked, marked = [increment(None, issuer, 1, TIME, NOW_MS + 50, NOW_MS, each)[0] for each in (False, True)]
    assert count(unmarked, issuer, 1, TIME + 1, None, NOW_MS)
    assert count(marked, issuer, 1, TIME + 1, NOW_MS + 60, NOW_MS)
    assert count(unmarked, issuer, 1, TIME + 1, NOW_MS + 60, NOW_MS) is None
    assert count(marked, issuer, 1, TIME + 1, NOW_MS + 40, NOW_MS) is None
    assert count(marked, issuer, 1, TIME + 1, None, NOW_MS + 50) is None


@pytest.mark.parametrize("delta", [True, 0.5, None, "1", 2**63, -(2**63)])
def test_an_unusual_increment_is_declined(delta):
    issuer = ActorIssuer(1)
    assert count(increment(None, issuer, -5, TIME, 0, NOW_MS)[0], issuer, delta, TIME + 1, None, NOW_MS) is None


def test_unusual_arguments_are_declined_or_refused():
    issuer, add = ActorIssuer(1), BY_NAME["set.add"].number
    record = held(run(None, "set.add", [[b"a"]], issuer, TIME)[1])
    for arguments in (None, b"a", {0: [b"a"]}, [[]], [[bytes(20_000)]], [[b"%d" % each for each in range(200)]]):
        assert put(record, issuer, add, arguments, TIME + 1, None, NOW_MS) is None
    for arguments in ([], [b"a"], [["a"]], [[b"a"], 1]):
        with pytest.raises(InvalidRequest):
            put(record, issuer, add, arguments, TIME + 1, None, NOW_MS)
    assert put(record, issuer, BY_NAME["list.push_left"].number, [[b"a"]], TIME + 1, None, NOW_MS) is None
    assert count(record, issuer, 1, TIME + 1, None, NOW_MS) is None
