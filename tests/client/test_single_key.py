"""Names of operations on one key, as messages and as what their answers mean."""

from typing import Any

import msgpack
import pytest

from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.common.encoding.values import encode_value
from dynacache.common.wire.messages import (
    FLAG_APPEND,
    FLAG_LENGTH,
    GET,
    MISS,
    NUMBER,
    PAYLOAD_COMPRESSED,
    PAYLOAD_RAW,
    SET,
    VALUE,
)
from dynacache.errors import InvalidRequest, WrongType

REQUESTS = Requests(Options(), b"client-1")


def test_conditions_have_names() -> None:
    assert REQUESTS.add("k", 7).message == REQUESTS.set("k", 7, only_if_absent=True).message
    assert REQUESTS.replace("k", 7, ttl=2).message == REQUESTS.set("k", 7, only_if_present=True, ttl=2).message
    assert REQUESTS.compare_and_set("k", b"v", 7).message == REQUESTS.set("k", 7, version=b"v").message
    with pytest.raises(InvalidRequest, match="version"):
        REQUESTS.compare_and_set("k", None, 7)  # type: ignore[arg-type]


def test_appending_is_never_repeated() -> None:
    call = REQUESTS.append("k", "more", ttl=2, level="all")
    assert call.message == [SET, 0, b"k", 0, msgpack.packb("more"), 4, 0, 2_000, FLAG_APPEND]
    assert not call.repeatable
    call.reply = [NUMBER, 1, 8]
    assert call.result(0) == 8
    with pytest.raises(InvalidRequest, match="append"):
        REQUESTS.append("k", 7)  # type: ignore[arg-type]


def test_only_what_is_wanted_is_asked_for() -> None:
    assert REQUESTS.length("k").message == [GET, 0, b"k", 0, 0, FLAG_LENGTH]
    assert REQUESTS.range("k", 1, -1).message == [GET, 0, b"k", 0, 0, 0, None, None, [1, -1]]
    assert REQUESTS.range("k").message == [GET, 0, b"k", 0, 0, 0]
    with pytest.raises(InvalidRequest, match="stop"):
        REQUESTS.range("k", 0, 1.5)  # type: ignore[arg-type]


def _result(call: Any, *reply: Any) -> Any:
    call.reply = list(reply)
    return call.result(0)


def test_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    assert _result(REQUESTS.length("k"), NUMBER, 1, 5) == 5
    assert _result(REQUESTS.length("k"), MISS, 1, 0) == 0
    assert _result(REQUESTS.range("k", 1, 3), VALUE, 1, PAYLOAD_RAW, b"bc") == b"bc"
    assert _result(REQUESTS.range("k", 1, 3, "none"), MISS, 1, 0) == "none"
    assert _result(REQUESTS.range("k"), VALUE, 1, *encode_value("abc")) == "abc"
    with pytest.raises(WrongType):
        _result(REQUESTS.range("k"), VALUE, 1, *encode_value([1]))


def test_what_comes_whole_is_cut_here() -> None:
    zstandard = pytest.importorskip("zstandard")
    frame = zstandard.ZstdCompressor().compress(msgpack.packb("abcdef"))
    assert _result(REQUESTS.length("k"), VALUE, 1, PAYLOAD_COMPRESSED, frame) == 6
    assert _result(REQUESTS.range("k", 1, 3), VALUE, 1, PAYLOAD_COMPRESSED, frame) == "bc"
