"""Converting between JSON and stored values a little at a time gives what converting at once does."""

import json
import tracemalloc
from itertools import count
from unittest.mock import patch

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dynacache.client.serializers import codec_of
from dynacache.common.encoding.values import encode_value
from dynacache.errors import InvalidRequest
from dynacache.server.gateway.http.api import bodies, rendering, values
from dynacache.server.gateway.http.api.values import Stored, to_json
from dynacache.server.gateway.http.messages import json_bytes
from tests.server.gateway.rendering import finished, rendered

TEXT = st.text(max_size=60) | st.sampled_from(["$bytes", "$map"])
SCALARS = st.none() | st.booleans() | st.integers(-(2**63), 2**63) | st.floats() | TEXT
DOCUMENTS = st.recursive(SCALARS, lambda inner: st.lists(inner) | st.dictionaries(TEXT, inner), max_leaves=40)
VALUES = st.recursive(
    SCALARS | st.binary(max_size=90) | st.dates() | st.frozensets(st.integers(0, 9)),
    lambda inner: st.lists(inner) | st.dictionaries(TEXT, inner) | st.dictionaries(TEXT | st.integers(0, 9), inner),
    max_leaves=40,
)


def at_once(value):
    return json_bytes({"a": 1, **to_json("value", value), "z": 1})


@pytest.mark.slow
@given(VALUES)
def test_a_stored_value(value):
    stored = Stored(*encode_value(value))
    assert rendered(stored) == at_once(stored.decoded())


@pytest.mark.slow
@given(VALUES)
def test_a_value_is_encoded_as_the_client_would(value):
    assert values.CODEC.encode(value) == encode_value(value)


@pytest.mark.slow
@given(DOCUMENTS)
def test_a_value_of_the_json_serializer(document):
    stored = Stored(*codec_of("json").encode(document))
    assert rendered(stored) == at_once(stored.decoded())


@pytest.mark.slow
@settings(max_examples=30)
@given(st.dictionaries(TEXT | st.integers(0, 9), VALUES, max_size=4))
def test_a_collection_of_stored_values(items):
    stored = {name: Stored(*encode_value(each)) for name, each in items.items()}
    decoded = {name: each.decoded() for name, each in stored.items()}
    assert rendered(stored) == at_once(decoded)
    assert rendered(list(stored.values())) == at_once(list(decoded.values()))


def test_a_large_set_keeps_its_members():
    assert set(json.loads(rendered(Stored(*encode_value(set(range(500))))))["value"]["$set"]) == set(range(500))


@pytest.mark.slow
@given(VALUES, st.data())
def test_damage_never_breaks_the_response(value, data):
    payload = bytearray(msgpack.packb(["x" * 50, msgpack.ExtType(16, b'{"a": [1, "%b"]}' % (b"x" * 50))]))
    payload[0:1] = b"\x93" + encode_value([value])[1]
    payload[data.draw(st.integers(0, len(payload) - 1))] = data.draw(st.integers(0, 255))
    assert json.loads(rendered(Stored(0, bytes(payload))))["z"] == 1


@pytest.mark.slow
@pytest.mark.parametrize("serializer", [None, "json"])
def test_memory_does_not_grow_with_the_elements(serializer):
    stored = Stored(*codec_of(serializer).encode({"rows": [[] for _ in range(100_000)]}))
    tracemalloc.start()
    try:
        pauses = sum(1 for _ in rendering.with_value({"a": 1}, "value", stored, {}, 0))
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert (pauses >= 8, peak_bytes < 3_500_000) == (True, True), peak_bytes  # decoded, it takes 6.4 MB


@given(st.lists(st.text('\\",[a', max_size=12), min_size=3), st.sampled_from(["utf-8", "utf-16"]))
def test_elements_are_counted_outside_strings_only(strings, encoding):
    body = bytearray(json.dumps(strings), encoding)
    with patch.multiple(bodies, _SLICE_BYTES=5, AT_ONCE_BYTES=0):
        with patch.object(bodies, "ELEMENTS_LIMIT", len(strings)):
            assert finished(bodies.parsed(body)) == strings
        with patch.object(bodies, "ELEMENTS_LIMIT", len(strings) - 1), pytest.raises(InvalidRequest):
            finished(bodies.parsed(body))


def outcome(convert):
    try:
        return convert()
    except InvalidRequest as error:
        return str(error)


def in_pieces(body, window_bytes=12):
    with patch.multiple(bodies, WINDOW_BYTES=window_bytes, AT_ONCE_BYTES=0):
        return finished(bodies.parsed(body))


@pytest.mark.slow
@settings(max_examples=60)
@patch.object(bodies, "_RUN_COUNT", 3)
@given(
    VALUES | st.tuples(DOCUMENTS, st.sampled_from([2**70, "\ud800"])), st.integers(1, 200), st.sampled_from([None, 1])
)
def test_a_large_body_is_stored_as_a_small_one_would_be(value, window_bytes, indent):
    body = bytearray(json.dumps(values.to_extended(value), indent=indent).encode())
    whole = values.from_extended(values.parse_json(body))
    large = finished(bodies.extended(in_pieces(body, window_bytes)))
    assert outcome(lambda: values.CODEC.encode(finished(bodies.prepared(large)))) == outcome(
        lambda: values.CODEC.encode(whole)
    )
    assert outcome(lambda: values.CODEC.encode_element(*finished(bodies.each_prepared([large])))) == outcome(
        lambda: values.CODEC.encode_element(whole)
    )


@settings(max_examples=60)
@given(DOCUMENTS, st.data())
def test_a_large_body_is_refused_as_a_small_one_would_be(document, data):
    text = json.dumps(document)
    at = data.draw(st.integers(0, len(text)))
    damage = data.draw(st.sampled_from(["", ",", ":", "]", "}", '"', " ", "1e999", "[" * 70]))
    body = bytearray((text[:at] + damage + text[at + data.draw(st.integers(0, 1)) :]).encode())
    large, small = outcome(lambda: in_pieces(body)), outcome(lambda: values.parse_json(body))
    assert large == small or (large == values.TOO_DEEP and small.startswith("the body is not valid JSON"))


@pytest.mark.parametrize("depth", [64, 65])
@pytest.mark.parametrize("window_bytes", [1, 100])
def test_a_large_value_has_the_same_depth_limit(depth, window_bytes):
    body = bytearray(b"[" * depth + b"]" * depth)
    with patch.multiple(bodies, WINDOW_BYTES=window_bytes, AT_ONCE_BYTES=0):
        document = finished(bodies.parsed(body, values.ENVELOPE_DEPTH))
    assert (outcome(lambda: finished(bodies.prepared(document))) == values.TOO_DEEP) == (depth == 65)


def test_a_large_body_lets_other_connections_run():
    body = bytearray(json.dumps([{"id": number} for number in range(5_000)]).encode())
    with patch.object(bodies, "monotonic_now", count(step=0.0001).__next__):
        assert sum(1 for _ in bodies.parsed(body)) > 200
        assert sum(1 for _ in bodies.prepared(finished(bodies.parsed(body)))) > 200
