"""Operations as calls: what the wire carries, and what follows an answer."""

from typing import Any

import pytest

from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.common.wire.marker_names import FLUSH, PATTERN, TAG
from dynacache.common.wire.messages import (
    BATCH,
    COMMAND,
    DELETE,
    GET,
    INCREMENT,
    INVALIDATE,
    MISS,
    PAYLOAD_SLIDING,
    REPORTED,
    SET,
    VALUE,
)
from dynacache.common.wire.metadata import META_FILL_TOKEN
from sim.recording.history import OperationKind
from sim.workload.operations import Operation
from sim.world.calls import first_call, following


def operation(kind: OperationKind, key: bytes = b"k", **given: Any) -> Operation:
    return Operation(7, 0.0, 0, kind, key, {"level": 2, **given})


def requests() -> Requests:
    return Requests(Options(), bytes(8))


def first(kind: OperationKind, **given: Any) -> list[Any]:
    return first_call(requests(), operation(kind, **given), kind, b"seen").message


@pytest.mark.parametrize(
    ("kind", "argument", "expected"),
    [
        (OperationKind.INVALIDATE_TAG, {"tag": b"t"}, [TAG, b"", b"t"]),
        (OperationKind.INVALIDATE_PATTERN, {"pattern": b"k*"}, [PATTERN, b"", b"k*"]),
        (OperationKind.FLUSH, {}, [FLUSH, b"", b""]),
    ],
)
def test_an_invalidation_names_what_it_concerns(
    kind: OperationKind, argument: dict[str, Any], expected: list[Any]
) -> None:
    assert first(kind, **argument) == [INVALIDATE, 0, *expected, 2, 0]


def test_tags_follow_the_operation_id() -> None:
    message = first(OperationKind.SET, value=b"v", tags=[b"a", b"b"])
    assert (message[0], message[12], len(message)) == (SET, [b"a", b"b"], 13)
    assert len(first(OperationKind.SET, value=b"v")) <= 12
    assert first(OperationKind.SET_IF_ABSENT, value=b"v", tags=[b"a"])[12] == [b"a"]


def test_a_version_is_invalidated_whatever_else_there_is() -> None:
    message = first(OperationKind.INVALIDATE_VERSION)
    assert (message[0], message[6], message[7]) == (DELETE, 0, b"seen")


def test_a_fill_is_a_read_and_after_a_pause_a_write_with_the_token_of_its_miss() -> None:
    filling = operation(OperationKind.FILL, value=b"v", tags=[b"a"], think_s=1.5)
    call = first_call(requests(), filling, OperationKind.FILL, None)
    assert call.message[0] == GET
    call.reply = [VALUE, 0, 1, b"other"]
    assert following(requests(), filling, call) is None
    call.reply = [MISS, 0, 1, {}]
    assert following(requests(), filling, call) is None
    call.reply = [MISS, 0, 1, {META_FILL_TOKEN: b"token"}]
    step = following(requests(), filling, call)
    assert step is not None
    assert (step[0].message[0], step[0].message[12:], step[1]) == (SET, [[b"a"], b"token"], 1.5)
    step[0].reply = [VALUE, 0, 1, b""]
    assert following(requests(), filling, step[0]) is None


def test_settings_are_sent_to_the_named_namespace() -> None:
    changing = operation(OperationKind.CONFIGURE, b"", settings={"sliding": True}, namespace=b"s1")
    call = first_call(requests(), changing, OperationKind.CONFIGURE, None)
    assert call.message[0] == COMMAND
    assert call.message[3] == {"name": "s1", "options": {"sliding": True}, "write_level": 2}
    call.reply = [REPORTED, 0, {"name": "s1", "version": 77}]
    assert call.result(0) == 77


def test_a_sliding_value_says_so() -> None:
    plain = first(OperationKind.SET, value=b"v", ttl_s=1.5)
    sliding = first(OperationKind.SET, value=b"v", ttl_s=1.5, sliding=True)
    assert sliding[3] == plain[3] | PAYLOAD_SLIDING
    assert first(OperationKind.SET_IF_ABSENT, value=b"v", ttl_s=1.5, sliding=True)[3] & PAYLOAD_SLIDING


def test_a_batch_is_one_call() -> None:
    kinds = ("set", "set_if_absent", "set_if_present", "delete", "increment")
    writes = [[kind, 0, str(place), 9] for place, kind in enumerate(kinds)]
    message = first_call(
        requests(), operation(OperationKind.BATCH, b"", writes=writes), OperationKind.BATCH, None
    ).message
    assert (message[0], message[3]) == (BATCH, 2)
    assert [each[0] for each in message[2]] == [SET, SET, SET, DELETE, INCREMENT]
    assert [each[8] for each in message[2][1:3]] == [1, 2]
