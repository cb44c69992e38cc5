"""Several calls as one message, and its answer as theirs."""

import pytest

from dynacache.client.bulk.batches import batch_call
from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.common.wire.messages import (
    BATCH,
    BATCH_LIMIT_COUNT,
    BATCHED,
    DELETE,
    DONE,
    FLAG_APPEND,
    FLAG_METADATA,
    INCREMENT,
    NUMBER,
    SET,
    TOUCH,
    VALUE_LIMIT_BYTES,
)
from dynacache.common.wire.metadata import META_PREVIOUS
from dynacache.errors import ConditionFailed, InvalidRequest, UncertainError

REQUESTS = Requests(Options(write_level="all"), b"client-1")
KEY = b"\x00\x00{t}k"


def test_level_and_timeout_are_the_batchs() -> None:
    calls = [
        REQUESTS.set("{t}k", b""),
        REQUESTS.add("{t}k", b"x", ttl=2),
        REQUESTS.set("{t}k", b"x", tags=["a"]),
        REQUESTS.delete("{t}k"),
        REQUESTS.delete("{t}k", version=b"v"),
        REQUESTS.touch("{t}k", None),
        REQUESTS.increment("{t}k", -2),
        REQUESTS.append("{t}k", b"x"),
    ]
    call = batch_call(REQUESTS.options, calls, None, 2.0)
    assert call.message == [
        BATCH,
        0,
        [
            [SET, KEY, 1, b""],
            [SET, KEY, 1, b"x", 0, 0, 2_000, FLAG_METADATA, 1],
            [SET, KEY, 1, b"x", 0, 0, 0, 0, 0, None, None, [b"a"]],
            [DELETE, KEY],
            [DELETE, KEY, 0, 0, FLAG_METADATA, 3, b"v"],
            [TOUCH, KEY, 0],
            [INCREMENT, KEY, -2],
            [SET, KEY, 1, b"x", 0, 0, 0, FLAG_APPEND],
        ],
        4,
        0,
    ]
    assert (call.timeout_position, call.timeout_s, call.key, call.repeatable) == (4, 2.0, KEY, False)


def test_results_are_those_of_the_calls() -> None:
    calls = [REQUESTS.get_and_set("{t}a", 1, "none"), REQUESTS.increment("{t}b"), REQUESTS.touch("{t}c", 1)]
    call = batch_call(REQUESTS.options, calls, "one", None)
    call.reply = [BATCHED, 1, None, [[DONE, True, {META_PREVIOUS: None}], [NUMBER, 7], [DONE, True]]]
    assert call.result(0) == ["none", 7, True]
    call.reply = [BATCHED, 1, [0, 2], []]
    with pytest.raises(ConditionFailed, match=r"nothing was changed: .* \[0, 2\] \('{t}a', '{t}c'\)") as caught:
        call.result(0)
    assert caught.value.positions == (0, 2)
    assert caught.value.definite
    call.reply = [DONE, 1, True]
    with pytest.raises(UncertainError):
        call.result(0)


def test_what_a_batch_cannot_take() -> None:
    large = [REQUESTS.set("k", bytes(VALUE_LIMIT_BYTES)), REQUESTS.set("j", bytes(VALUE_LIMIT_BYTES))]
    for calls in ([], [REQUESTS.flush()], [REQUESTS.delete("k")] * (BATCH_LIMIT_COUNT + 1), large):
        with pytest.raises(InvalidRequest):
            batch_call(REQUESTS.options, calls, None, None)
