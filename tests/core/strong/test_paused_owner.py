"""Requests do not wait for a key's first owner while it is paused."""

import pytest

from dynacache.client.strong import exactly_once
from dynacache.common.wire.requests import mark_retry
from dynacache.errors import NotEnoughReplicas, Unconfirmed
from tests.core.strong.nodes import REQUESTS, strong_cluster

KEY = b"\x00\x01sk"


@pytest.mark.parametrize("asked", [1, 2])
def test_a_retried_write_is_served_at_once_and_applied_once(asked):
    nodes = strong_cluster()
    owners = nodes.owners(KEY)
    call = exactly_once(REQUESTS.increment("k"), lambda: b"operation")
    nodes.paused.add(owners[0])
    first_attempt = nodes.send(owners[3 - asked], call)
    mark_retry(call.message)
    began_s = nodes.now_s
    assert nodes.call(owners[asked], call) == 1
    assert nodes.on(owners[asked]).increment("k") == 2
    assert nodes.now_s - began_s < 0.1
    nodes.paused.clear()
    assert first_attempt() == 1
    nodes.run(0.1)
    forwarded = nodes.nodes[owners[asked]].counters.forwarded
    assert [nodes.on(owners[asked]).get("k") for _ in range(2)] == [2, 2]
    assert nodes.nodes[owners[asked]].counters.forwarded > forwarded


@pytest.mark.parametrize("asked", [1, 2])
def test_a_forwarded_read_is_taken_back_and_answered_once(asked):
    nodes = strong_cluster()
    owners = nodes.owners(KEY)
    nodes.on(owners[0]).set("k", "value")
    nodes.paused.add(owners[0])
    began_s = nodes.now_s
    assert nodes.on(owners[asked]).get("k") == "value"
    assert nodes.now_s - began_s < 0.6
    nodes.paused.clear()
    nodes.run(2.0)
    assert all(len(replies) == 1 for replies in nodes.replies.values())


@pytest.mark.parametrize("delay", range(4))
def test_a_proposer_that_is_paused_during_a_round_starts_no_second_one(delay):
    nodes = strong_cluster()
    proposer = nodes.owners(KEY)[0]
    increment = nodes.send(proposer, REQUESTS.increment("k"))
    nodes.run(delay * nodes.delay_s)
    nodes.paused.add(proposer)
    nodes.run(2.013)
    nodes.paused.clear()
    with pytest.raises((NotEnoughReplicas, Unconfirmed)) as timeout:
        increment()
    nodes.run(0.5)  # the answers to that round arrive
    assert nodes.nodes[proposer].counters.malformed_messages == 0
    assert nodes.on(proposer).increment("k") == (2 if timeout.type is Unconfirmed else 1)
