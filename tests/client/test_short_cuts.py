"""Each short cut of the client gives exactly what the general path gives."""

import re
from random import Random

import attrs
import pytest

from dynacache.client.bulk import multi_key
from dynacache.client.calls import BATCH_LIMIT_BYTES, BATCH_LIMIT_CALLS, _split, chunks
from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.client.serializers import codec_of
from dynacache.common.encoding.values import encode_key, encode_keys
from dynacache.common.wire.codec import KEPT_BYTES, Encoder, frame_of_messages
from dynacache.common.wire.messages import GET, MESSAGE_LIMIT_COUNT, MISS, SET, VALUE
from dynacache.common.wire.requests import OPERATION_ID_AT
from dynacache.errors import InvalidRequest, Overloaded
from tests.client.fake_peer import FakePeer
from tests.client.routers import KEYS, router_of
from tests.messages import set_message


@pytest.mark.parametrize("namespace", ["", "web"])
@pytest.mark.parametrize("options", [(None, None, None), ("all", 0.5, None), (None, None, 2.0), ("strong", None, 2.0)])
def test_copied_reads_equal_built_ones(namespace, options) -> None:
    requests, keys = Requests(Options(), b"c" * 8, namespace), ["a", b"b", "{tag}c", b"\0d", "é"]
    named = dict(zip(("level", "timeout", "max_staleness"), options, strict=True))
    copied = multi_key.get_calls(requests, keys, *options)
    built = [requests.get(key, copied[0].default, **named) for key in keys]
    assert [attrs.asdict(call) for call in copied] == [attrs.asdict(call) for call in built]


@pytest.mark.parametrize("seed", range(30))
def test_copied_writes_equal_built_ones(seed) -> None:
    choose = Random(seed).choice
    values = {key: choose([b"raw", "text" * 500, None, [1], 7]) for key in ["a", choose([b"b", "{t}b", "\0b"]), "é"]}
    named = {"ttl": choose([None, 5]), "level": choose([None, "all", "strong"]), "timeout": choose([None, 0.5])}
    named["tags"] = choose([(), ["t"]])
    fields = choose(["", "web", "web", "zip"]), {"zip": "zstandard"}, codec_of(choose([None, "json", "pickle"]))
    strong = choose([(), (), ("web",)])
    one, other = (Requests(Options(), b"c" * 8, *fields, strong) for _ in range(2))
    copied = multi_key.set_calls(one, values, **named)
    built = [other.set(key, value, **named) for key, value in values.items()]
    ids = [call.message[OPERATION_ID_AT[SET]] for call in copied if call.repeatable]
    assert len({*ids, one.next_id()}) == len(ids) + 1
    for call in copied + built:
        if call.repeatable:
            call.message[OPERATION_ID_AT[SET]] = None
        call.decode = getattr(call.decode, "func", call.decode), getattr(call.decode, "keywords", None)
    assert [attrs.asdict(call) for call in copied] == [attrs.asdict(call) for call in built]


@pytest.mark.parametrize("count", [0, 2, 4, 5, BATCH_LIMIT_CALLS, BATCH_LIMIT_CALLS + 1])
def test_calls_of_one_kind_are_split_as_any_others(count) -> None:
    requests = Requests(Options(), b"c" * 8)
    for call in (requests.get("k"), requests.set("k", b"v"), requests.set("k", bytes(BATCH_LIMIT_BYTES // 4))):
        assert list(chunks([call] * count)) == list(_split([call] * count))


@pytest.mark.parametrize("prefix", [b"", b"\0\3web"])
@pytest.mark.parametrize("first", ["a", b"a"])
@pytest.mark.parametrize(
    "odd", ["é", "x" * 1024, "x" * 1025, "", "\0a", "{a}b", "\ud800", b"raw", b"", b"x" * 1025, b"{a}b", 7, None]
)
def test_keys_are_encoded_together_as_one_by_one(prefix, first, odd) -> None:
    try:
        expected = [encode_key(key, prefix) for key in (first, odd)]
    except InvalidRequest as error:
        with pytest.raises(InvalidRequest, match=re.escape(str(error))):
            encode_keys([first, odd], prefix)
    else:
        assert encode_keys([first, odd], prefix) == expected


@pytest.mark.parametrize("serializer", [None, "json", "pickle"])
def test_found_values_equal_the_results_of_their_calls(serializer) -> None:
    requests, values = Requests(Options(), b"c" * 8, codec=codec_of(serializer)), [b"", b"raw", "text", None, [1]]
    calls = multi_key.get_calls(requests, list("abcdef"), None, None, None)
    for call, value in zip(calls, values, strict=False):
        call.reply = [VALUE, 1, *requests.codec.encode(value)]
    calls[-1].reply = [MISS, 1, 0]
    assert multi_key.found_values("abcdef", calls) == dict(zip("abcde", values, strict=True))


def test_a_call_is_routed_as_its_key_is() -> None:
    random, routers = Random(1), (router_of(), router_of(), router_of())
    for key in KEYS + [b"{tag}%d" % number for number in range(20)]:
        health = [(random.random() < 0.8, random.choice([0, 0, 0, 1, 3]), random.randrange(2)) for _ in range(5)]
        for router in routers:
            for endpoint, state in zip(router.nodes, health, strict=True):
                endpoint.alive, endpoint.failures, endpoint.connections = state
        call = Requests(Options(), b"c" * 8).get(key)
        call.spread = random.choice([0, 0, 1])
        expected = routers[0].choose(call.key, call.spread, 0.0).node_id
        assert routers[1].choose_for(call, 0.0).node_id == expected
        assert [each.node_id for each in routers[2].choose_all([call], 0.0)] == [expected] == [call.endpoint.node_id]


@pytest.mark.parametrize("prefix", [b"", b"\0\3web", b"\0\3one"])
@pytest.mark.parametrize("form", ["key%d", "{tag}%d", "\0%d"])
def test_keys_are_grouped_as_they_are_routed(prefix, form) -> None:
    router, keys = router_of(), encode_keys([form % number for number in range(40)], prefix)
    router.update(router.table.to_wire(), {}, 0.0, colocated=["one"])
    expected = [[key for key in keys if router.choose(key, 0, 0.0) is node] for node in router.nodes]
    assert router.group(keys, ()) == expected


@pytest.mark.parametrize("seed", range(20))
def test_submitting_together_equals_submitting_in_turn(seed) -> None:
    random = Random(seed)
    together, in_turn = (FakePeer.greeted(in_flight_limit=12, unsent_limit_bytes=400) for _ in range(2))
    for step in range(20):
        size, deadline_s = random.choice([1, 1, 100]), random.choice([-1.0, 0.5, 2.0, 90.0])
        shape, position = random.choice(
            [([GET, 0, b"k", 0, 0], 4), (set_message(b"k", bytes(size), rid=0, timeout_ms=0), 6)]
        )
        tokens = [(step, number) for number in range(random.randint(2, 7))]
        is_queued = together.protocol.submit_all([list(shape) for _ in tokens], position, 0.0, deadline_s, tokens)
        for peer in (in_turn,) if is_queued else (in_turn, together):
            try:
                for token in tokens:
                    peer.protocol.submit(list(shape), position, 0.0, deadline_s, token)
            except Overloaded:
                assert not is_queued
        if random.random() < 0.5:
            now_s = random.choice([0.0, 1.0, 100.0])
            assert together.protocol.expire(now_s) == in_turn.protocol.expire(now_s)
        if random.random() < 0.6:
            assert together.requests() == in_turn.requests()
    assert together.protocol.end() == in_turn.protocol.end()


def test_an_encoder_makes_the_same_frames_at_any_size() -> None:
    encoder = Encoder()
    for messages in ([[1]], [[1, bytes(KEPT_BYTES)]], [[1]] * (MESSAGE_LIMIT_COUNT + 1), [[2, "after"]]):
        assert encoder.frame(messages) == frame_of_messages(messages)
