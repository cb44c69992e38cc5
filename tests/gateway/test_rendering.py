"""Converting between JSON and stored values a little at a time gives what converting at once does."""

import json
import tracemalloc
from unittest.mock import patch

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dynacache.client.serializers import codec_of
from dynacache.client.values import encode_value
from dynacache.errors import InvalidRequest
from dynacache.gateway.http.api import rendering, values
from dynacache.gateway.http.api.values import Stored, check_elements, to_json
from dynacache.gateway.http.messages import json_bytes, pieces_of

TEXT = st.text(max_size=60) | st.sampled_from(["$bytes", "$map"])
SCALARS = st.none() | st.booleans() | st.integers(-(2**63), 2**63) | st.floats() | TEXT
DOCUMENTS = st.recursive(SCALARS, lambda inner: st.lists(inner) | st.dictionaries(TEXT, inner), max_leaves=40)
VALUES = st.recursive(
    SCALARS | st.binary(max_size=90) | st.dates() | st.frozensets(st.integers(0, 9)),
    lambda inner: st.lists(inner) | st.dictionaries(TEXT, inner) | st.dictionaries(TEXT | st.integers(0, 9), inner),
    max_leaves=40,
)


def finished(steps):
    try:
        while True:
            next(steps)
    except StopIteration as stop:
        return stop.value


def rendered(value, window_bytes=36):
    with patch.object(rendering, "WINDOW_BYTES", window_bytes):
        parts = finished(rendering.with_value({"a": 1}, "value", value, {"z": 1}, 50))
        text = b"".join(pieces_of(parts))
    assert len(text) == sum(map(len, parts))
    return text


def at_once(value):
    return json_bytes({"a": 1, **to_json("value", value), "z": 1})


@given(VALUES)
def test_a_stored_value(value):
    stored = Stored(*encode_value(value))
    assert rendered(stored) == at_once(stored.decoded())


@given(VALUES)
def test_a_value_is_encoded_as_the_client_would(value):
    assert values.CODEC.encode(value) == encode_value(value)


@given(DOCUMENTS)
def test_a_value_of_the_json_serializer(document):
    stored = Stored(*codec_of("json").encode(document))
    assert rendered(stored) == at_once(stored.decoded())


@settings(max_examples=30)
@given(st.dictionaries(TEXT | st.integers(0, 9), VALUES, max_size=4))
def test_a_collection_of_stored_values(items):
    stored = {name: Stored(*encode_value(each)) for name, each in items.items()}
    decoded = {name: each.decoded() for name, each in stored.items()}
    assert rendered(stored) == at_once(decoded)
    assert rendered(list(stored.values())) == at_once(list(decoded.values()))


def test_a_large_set_keeps_its_members():
    assert set(json.loads(rendered(Stored(*encode_value(set(range(500))))))["value"]["$set"]) == set(range(500))


@given(VALUES, st.data())
def test_damage_never_breaks_the_response(value, data):
    payload = bytearray(msgpack.packb(["x" * 50, msgpack.ExtType(16, b'{"a": [1, "%b"]}' % (b"x" * 50))]))
    payload[0:1] = b"\x93" + encode_value([value])[1]
    payload[data.draw(st.integers(0, len(payload) - 1))] = data.draw(st.integers(0, 255))
    assert json.loads(rendered(Stored(0, bytes(payload))))["z"] == 1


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
    with patch.object(values, "_SLICE_BYTES", 5):
        with patch.object(values, "ELEMENTS_LIMIT", len(strings)):
            list(check_elements(body))
        with patch.object(values, "ELEMENTS_LIMIT", len(strings) - 1), pytest.raises(InvalidRequest):
            list(check_elements(body))
