"""The tables of messages are complete, and messages are built and read by them."""

import pytest

from docs.generators.text import field_docs
from dynacache.common.features import NEWEST_VERSION
from dynacache.common.wire import positions
from dynacache.common.wire.control import CONTROL
from dynacache.common.wire.messages import FENCE, LAG, STANDBY_ACK, WRITE_ACK
from dynacache.common.wire.peers import (
    PEERS,
    Compare,
    Entries,
    Fence,
    Lag,
    Pull,
    Read,
    Records,
    RecordsAck,
    StandbyAck,
    Touched,
    Write,
    WriteAck,
    exceptions_of,
    numbered,
    unnumbered,
)
from dynacache.common.wire.replies import REPLIES, Done, Number, Result
from dynacache.common.wire.requests import REQUESTS, RESULT_AT
from dynacache.common.wire.rows import build, position, unpack, with_field
from tests.architecture_rules import KIND_NAMES

COMMON_FIELDS = {"rid", "metadata", "request_id", "clock", "digest", "state"}
"""The fields that are described once, each by the docstring of its type."""
ROWS = [row for table in (PEERS, REPLIES, CONTROL) for rows in table.values() for row in rows]


def test_every_kind_is_in_one_table():
    assert sorted([*REQUESTS, *REPLIES, *PEERS, *CONTROL]) == sorted(KIND_NAMES)


def test_every_field_is_described():
    for row in ROWS:
        assert not row.declaration.__doc__.startswith(f"{row.declaration.__name__}(")
        assert {name for name, text in field_docs(row.declaration).items() if not text} <= COMMON_FIELDS


def test_later_fields_are_appended_and_optional():
    for row in ROWS:
        versions = [row.since, *(field.since for field in row.fields.values()), NEWEST_VERSION]
        assert versions == sorted(versions), row.declaration
        assert all(field.default is not ... for field in row.fields.values() if field.since > row.since)


def test_the_rows_that_share_a_position_agree():
    for row in ROWS:
        if "request_id" in row.fields:
            assert (row.fields["request_id"].at, row.fields["clock"].at) == (
                positions.REQUEST_ID_AT,
                positions.CLOCK_AT,
            )
    requests = (Write, Read, Touched, Fence, Compare, Entries, Records, Pull)
    assert {position(each, "digest") for each in requests} == {positions.DIGEST_AT}
    assert {position(Result, "result"), position(Number, "value"), position(Done, "applied")} == {RESULT_AT}
    assert position(RecordsAck, "exceptions") == position(WriteAck, "exceptions")


def test_a_message_ends_at_the_last_given_field():
    assert build(WriteAck, clock=2, request_id=1) == (WRITE_ACK, 1, 2)
    assert build(WriteAck, request_id=1, clock=2, exceptions=None) == (WRITE_ACK, 1, 2, None)
    assert build(WriteAck, request_id=1, clock=2, conflicts=[3]) == (WRITE_ACK, 1, 2, None, [3])


def test_a_missing_or_unknown_field_is_named():
    with pytest.raises(TypeError, match="clock"):
        build(WriteAck, request_id=1)
    with pytest.raises(TypeError, match="colour"):
        build(WriteAck, request_id=1, clock=2, colour=3)
    with pytest.raises(TypeError, match="clock"):
        unpack(WriteAck, [WRITE_ACK, 1])


def test_messages_of_earlier_and_later_releases_are_read():
    assert unpack(StandbyAck, [STANDBY_ACK, 4]) == StandbyAck(4, was_passed_over=False)
    assert unpack(StandbyAck, [STANDBY_ACK, 4, True, "new"]) == StandbyAck(4, was_passed_over=True)


def test_one_field_is_replaced_or_appended():
    assert with_field(WriteAck, [WRITE_ACK, 1, 2], "conflicts", [3]) == (WRITE_ACK, 1, 2, None, [3])
    assert with_field(Lag, [LAG, 1, "new"], "number", 2) == (LAG, 2, "new")


def test_a_request_is_numbered_when_it_is_sent():
    assert numbered(unnumbered(Fence, digest=3), request_id=1, clock=2) == (FENCE, 1, 2, 3)


@pytest.mark.parametrize(
    ("tail", "expected"), [([], []), ([None], []), ([[[0, 3]]], [[0, 3]]), ([[[0, 3]], [], 0], [[0, 3]])]
)
def test_exceptions_are_read_from_every_form_of_acknowledgement(tail, expected):
    assert exceptions_of([WRITE_ACK, 1, 2, *tail]) == expected
