"""The hot messages are written as literals. Each equals what the builder makes of the same fields."""

from unittest.mock import ANY

import pytest

from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.common.wire import requests
from dynacache.common.wire.messages import (
    FLAG_METADATA,
    FORWARD,
    FORWARD_REPLY,
    GET,
    GET_HITS,
    INCREMENT,
    INVALIDATE,
    PAYLOAD_RAW,
    READ,
    READ_REPLY,
    SET,
    WRITE,
    WRITE_ACK,
)
from dynacache.common.wire.peers import Forward, ForwardReply, Read, ReadReply, Write, WriteAck
from dynacache.common.wire.replies import Done, Error, Hits, Miss, Number, Value
from dynacache.common.wire.rows import build, with_field
from dynacache.core.coordinator.write.group import ACK_DELAY_SHARE
from dynacache.core.runtime.timeline import timeout_class_ms
from dynacache.core.versioning.records import packed
from dynacache.errors import InvalidRequest
from dynacache.types import Level, MissReason
from tests.core.node.direct.rig import without_direct_writes
from tests.fake_cluster import CLIENT, FakeCluster
from tests.messages import named, set_message

KEY = b"key"


@pytest.fixture(params=["flights", "groups"])
def cluster(request):
    cluster = FakeCluster(size=4)
    return cluster if request.param == "flights" else without_direct_writes(cluster)


def sent(cluster, kind):
    return [tuple(message) for *_, message in cluster.seen if message[0] == kind]


def head(cluster, message):
    """Return the fields that differ in each message, after checking that the clock is one."""
    message = named(message)
    assert abs(milliseconds(message.clock) - cluster.instant("n1").wall_ms) < 10_000
    if message[0] in (FORWARD, FORWARD_REPLY):
        return {"clock": message.clock}
    return {"request_id": message.request_id, "clock": message.clock}


def ask(cluster, kind, **fields):
    """Return the first owner's reply to a request, with the rid 1."""
    request = requests.build(kind, **fields)
    del request[requests.RID_AT]
    kind, rid, *rest = cluster.ask(cluster.owners(KEY)[0], request)
    assert rid == cluster.next_rid - 1
    return kind, 1, *rest


def store(cluster):
    return ask(cluster, SET, key=KEY, payload_flags=PAYLOAD_RAW, payload=b"value", level=Level.QUORUM, timeout_ms=1_000)


def test_a_write_and_its_acknowledgement(cluster):
    assert store(cluster) == build(Done, rid=1, applied=True)
    record = packed.wire(cluster.record(cluster.owners(KEY)[0], KEY))
    digest = cluster.nodes["n1"].cluster.digest
    write, _ = sent(cluster, WRITE)
    assert write == build(
        Write,
        **head(cluster, write),
        digest=digest,
        remaining_ms=timeout_class_ms(1_000),
        hint_for=None,
        payload=[KEY, record],
        is_batch=False,
        must_win=True,
    )
    reply, _ = sent(cluster, WRITE_ACK)
    assert reply == build(WriteAck, **head(cluster, reply), exceptions=None)


@pytest.mark.parametrize("cluster", ["groups"], indirect=True)
def test_a_write_whose_acknowledgement_may_be_held(cluster):
    for _ in range(2):  # the first batch finds the faster replica
        cluster.seen.clear()
        cluster.ask_many(cluster.owners(KEY)[0], [set_message(KEY, b"one"), set_message(KEY, b"two")], wait_s=0.01)
    prompt, held = sorted(sent(cluster, WRITE), key=len)
    delay_ms = cluster.config.coordination.replica_timeout_ms // ACK_DELAY_SHARE
    assert held == with_field(Write, prompt, "delay_ms", delay_ms)


def test_a_read_and_its_reply(cluster):
    store(cluster)
    ask(cluster, INVALIDATE, scope=ord("t"), argument=b"other")
    cluster.seen.clear()
    ask(cluster, GET, key=KEY, level=Level.QUORUM, timeout_ms=1_000)
    prefix = packed.version_prefix(cluster.record(cluster.owners(KEY)[0], KEY))
    node = cluster.nodes["n1"]
    read, *_ = sent(cluster, READ)
    assert read == build(
        Read,
        **head(cluster, read),
        digest=node.cluster.digest,
        remaining_ms=timeout_class_ms(1_000),
        payload=[KEY, prefix],
    )
    reply, *_ = sent(cluster, READ_REPLY)
    sequence = node.catalogue_sync.catalogue.sequence
    assert reply == build(
        ReadReply, **head(cluster, reply), answers=[True], catalogue_sequence=sequence, marker_summary=ANY
    )


def test_a_relayed_get_and_its_reply():
    node = FakeCluster().nodes["n1"]
    clock, peer = node.turn.clock.last, node.links.link("n2").connection
    node.relayed_requests.start(CLIENT, peer, [GET, 7, b"sent"], b"stored", node.turn.now_s)
    requests = [[GET, node.in_flight.last_id, b"stored"]]
    forward = build(Forward, clock=clock, digest=node.cluster.digest, hops=1, requests=requests)
    assert list(node.relayed_requests.take_sends()[peer]) == list(forward)
    assert list(node.relayed_requests.reply_with(requests, [ANY])) == list(
        build(ForwardReply, clock=clock, replies=[ANY])
    )


def test_a_forwarded_request_and_its_reply(cluster):
    (outsider,) = cluster.nodes.keys() - cluster.owners(KEY)
    cluster.ask(outsider, set_message(KEY, b"value"))
    (forward,) = sent(cluster, FORWARD)
    digest = cluster.nodes["n1"].cluster.digest
    assert forward == build(Forward, **head(cluster, forward), digest=digest, hops=1, requests=[ANY])
    (request,) = named(forward).requests
    done = list(build(Done, rid=request[requests.RID_AT], applied=True))
    (reply,) = sent(cluster, FORWARD_REPLY)
    assert reply == build(ForwardReply, **head(cluster, reply), replies=[done])


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM, Level.ALL])
def test_the_replies_to_gets(cluster, level):
    assert ask(cluster, GET, key=KEY, level=level) == build(Miss, rid=1, reason=MissReason.NEVER_WRITTEN)
    store(cluster)
    value = build(Value, rid=1, payload_flags=PAYLOAD_RAW, payload=b"value")
    assert ask(cluster, GET, key=KEY, level=level) == value
    assert ask(cluster, GET, key=KEY, level=level, flags=FLAG_METADATA) == with_field(Value, value, "metadata", ANY)


def test_hits_numbers_and_errors(cluster):
    store(cluster)
    hits = build(Hits, rid=1, payload_flags=[PAYLOAD_RAW], payloads=[b"value"])
    assert ask(cluster, GET_HITS, keys=[KEY]) == hits
    assert ask(cluster, GET_HITS, keys=[KEY], describes=True) == with_field(Hits, hits, "descriptions", [ANY])
    assert ask(cluster, INCREMENT, key=b"count", delta=7) == build(Number, rid=1, value=7)
    assert ask(cluster, GET, key=b"") == build(Error, rid=1, code=InvalidRequest.code, text=ANY)
