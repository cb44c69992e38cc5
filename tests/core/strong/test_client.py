"""The client's side of strong namespaces and locks, without a cluster."""

import math
import os
import threading
import time
from random import Random

import anyio
import attrs
import pytest

from dynacache import AsyncLock, ConnectionLost, InvalidRequest, Lock, LockLost, RetryPolicy
from dynacache.client.io.host import Host
from dynacache.client.locks import Lease
from dynacache.client.retries import attempt_deadline_s, settle, settle_all
from dynacache.common.wire.messages import FLAG_RECORD, FLAG_RETRY, GET, NUMBER, RESULT
from dynacache.common.wire.requests import field_of, mark_retry
from tests.core.strong.nodes import REQUESTS, Nodes, strong_cluster

STRONG = attrs.evolve(REQUESTS, strong={"s"})


def lost(call):
    call.deadline_s, call.error = 10.0, ConnectionLost("closed")
    return call


def test_other_namespaces_ignore_the_retry_flag_and_a_get_keeps_that_bit():
    nodes = Nodes(1)
    call = REQUESTS.set("k", 1)
    mark_retry(call.message)
    assert nodes.call("n1", call)
    assert nodes.ask("n1", [GET, call.key, 0, 0, FLAG_RECORD])[0] == RESULT


def test_clients_learn_which_namespaces_are_strong():
    assert strong_cluster(1).pushed[-1].strong == ["s"]


@pytest.mark.parametrize(
    ("method", "arguments"),
    [("set", (1,)), ("add", (1,)), ("append", ("a",)), ("increment", ()), ("touch", (5,)), ("delete", ())],
)
def test_a_write_is_retried_under_its_id_and_applied_once(method, arguments):
    nodes = strong_cluster(1)
    if method in ("touch", "delete"):
        nodes.on("n1").set("k", 0)
    call = getattr(STRONG, method)("k", *arguments)
    first = nodes.call("n1", call)
    nodes.on("n1").set("k", "later")
    assert settle(lost(call), RetryPolicy(), 0.0, Random(1)) == 0
    assert field_of(call.message, "flags") & FLAG_RETRY
    assert nodes.call("n1", call) == first
    assert (nodes.on("n1").get("k"), nodes.on("n1").ttl("k")) == ("later", None)


def test_a_write_that_returns_the_previous_value_is_not_retried():
    assert settle(lost(STRONG.get_and_set("k", 1)), RetryPolicy(), 0.0, Random(1)) is None


def test_a_retry_never_repeats_the_writes_behind_it():
    first, second = lost(STRONG.set("k", 1)), STRONG.increment("k")
    second.deadline_s, second.reply = 10.0, [NUMBER, 2, 2]
    assert settle_all([first, second], RetryPolicy(), 0.0, Random(1))[0] == []


def test_a_lock_that_comes_back_under_another_token_was_lost():
    lease = Lease("name", b"name", b"owner", 1_000)
    assert (lease.held(7, 0.0), lease.held(8, 0.5), lease.token) == (True, False, 7)
    with pytest.raises(LockLost):
        lease.released(lease.release(), 8, 0.6)


def test_a_release_that_was_retried_is_not_a_lost_lock():
    lease = Lease("name", b"name", b"owner", 1_000)
    lease.held(7, 0.0)
    call = lease.release()
    call.uncertain = ConnectionLost("closed")
    lease.released(call, 0, 0.9)
    with pytest.raises(LockLost):
        lease.released(call, 0, 1.0)


def answering(done):
    """Grant a lock, fail its first renewal, and call ``done`` at the third."""
    renewals = []

    def run(calls):
        (call,) = calls
        if call.message[4] and call.message[6]:
            renewals.append(call)
            if len(renewals) == 1:
                lost(call)
            if len(renewals) == 3:
                done()
        call.reply = [NUMBER, 0, 7]

    return run


def test_a_thread_renews_a_lock_despite_errors():
    renewed = threading.Event()
    with Lock(Host(time.monotonic), answering(renewed.set), REQUESTS, "name", 0.003, None, True) as lock:
        assert renewed.wait(60)
    assert (lock.token, lock.held) == (None, False)


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_task_renews_a_lock_despite_errors(backend):
    async def main():
        renewed = anyio.Event()
        answer = answering(renewed.set)

        async def run(calls):
            answer(calls)

        with anyio.fail_after(60):
            async with AsyncLock(Host(time.monotonic), run, REQUESTS, "name", 0.003, None, True) as lock:
                await renewed.wait()
                return lock.token

    assert anyio.run(main, backend=backend) == 7


@pytest.mark.parametrize("ttl_s", [0.5, 1, 3, 5, 30])
def test_a_lease_outlasts_a_first_node_that_never_answers(ttl_s):
    lease, now_s = Lease("name", b"name", b"owner", int(ttl_s * 1000)), 0.0
    lease.hold(now_s, None)
    lease.held(7, now_s)
    for _ in range(5):
        sent_s = now_s + lease.until_renewal_s(now_s)
        call = lease.hold(sent_s, lease.renewal_timeout_s(5.0))
        call.deadline_s = sent_s + call.timeout_s
        now_s = attempt_deadline_s(call, RetryPolicy(), sent_s) + ttl_s / 20
        assert now_s < lease.ends_s
        lease.held(7, sent_s)


@pytest.mark.parametrize("kind", [Lock, AsyncLock])
def test_a_lock_stays_with_the_process_that_acquired_it(kind, monkeypatch):
    sent = []

    def run(calls):
        (call,) = calls
        sent.append((call.message[3], call.message[4]))
        call.reply = [NUMBER, 0, 7]

    async def run_later(calls):
        run(calls)

    def do(method, *arguments):
        return method(*arguments) if kind is Lock else anyio.run(method, *arguments)

    lock = kind(Host(time.monotonic), run if kind is Lock else run_later, REQUESTS, "name", 600, None, False)
    do(lock.acquire)
    with monkeypatch.context() as child:
        child.setattr(os, "getpid", lambda: -1)
        assert (lock.held, lock.token) == (False, None)
        do(lock.release)
        do(lock.__exit__ if kind is Lock else lock.__aexit__, None)
        with pytest.raises(InvalidRequest, match="by this process"):
            do(lock.renew)
        assert len(sent) == 1
        do(lock.acquire)
        assert sent[1][0] != sent[0][0]
    assert lock.held
    do(lock.release)
    assert sent[2:] == [(sent[0][0], 0)]


@pytest.mark.parametrize("ttl", [0, -1, "soon", None, math.inf, math.nan])
def test_a_bad_ttl_gets_advice_that_a_lock_accepts(ttl):
    with pytest.raises(InvalidRequest, match="expected a finite number of seconds above 0"):
        Lock(Host(time.monotonic), None, REQUESTS, "name", ttl, None, True)
