"""Messages round-trip, and anything malformed parses as None."""

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.core.cluster.swim.messages import (
    ACK,
    CLAIM,
    LAG_NOTICE,
    NACK,
    PING,
    PING_REQUEST,
    PULL,
    PUSH,
    Ack,
    Exchange,
    LagNotice,
    Nack,
    Ping,
    PingRequest,
    claim_fields,
    encode_claim,
    exchange_payload,
    read_claim,
    read_message,
    read_messages,
    read_stream,
)
from dynacache.core.cluster.swim.state import Claim, Liveness, Member
from tests.core.cluster.swim.strategies import members

MEMBER = Member("a", "10.0.0.1", 7000, generation=5)
ANYTHING = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.floats()
    | st.text(max_size=5)
    | st.binary(max_size=5),
    lambda inner: st.lists(inner, max_size=14) | st.dictionaries(st.text(max_size=3), inner, max_size=3),
    max_leaves=30,
)


@given(members(wide=True))
def test_claims_round_trip(member: Member) -> None:
    assert read_message(msgpack.unpackb(encode_claim(member, "source"))) == Claim(member, "source")


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ([PING, 7, "a"], Ping(7, "a")),
        ([LAG_NOTICE, "a"], LagNotice("a")),
        ([PING_REQUEST, 7, "a", "10.0.0.1", 7000], PingRequest(7, "a", "10.0.0.1", 7000)),
        ([ACK, 7], Ack(7)),
        ([NACK, 7], Nack(7)),
    ],
)
def test_fields_that_a_later_release_appends_are_ignored(fields: list[object], message: object) -> None:
    assert read_message(fields) == message
    assert read_message([*fields, {"later": 1}]) == message
    assert read_message(fields[:-1]) is None


def test_fields_appended_to_a_claim_are_ignored() -> None:
    assert read_claim([*claim_fields(MEMBER, "x"), "later"]) == Claim(MEMBER, "x")


@pytest.mark.parametrize(
    "fields",
    [
        [],
        [99, 1],
        [PING, -1, "a"],
        [PING, 2**32, "a"],
        [PING, True, "a"],
        [PING, 1, ""],
        [PING, 1, "x" * 65],
        [PING, 1, b"a"],
        [PING_REQUEST, 1, "a", "h" * 256, 1],
        [PING_REQUEST, 1, "a", "h", 65_536],
        [PING_REQUEST, 1, "a", "h", True],
        [ACK, "1"],
        [ACK, True],
        ["1", 1],
        (ACK, 1),
        "text",
    ],
)
def test_values_out_of_range_parse_as_none(fields: object) -> None:
    assert read_message(fields) is None


@pytest.mark.parametrize("position", range(12))
@pytest.mark.parametrize("value", [None, -1, "x" * 256, b"bytes", True, 2**70, [], 1.5])
def test_a_claim_with_one_bad_field_reads_as_none(position: int, value: object) -> None:
    fields = claim_fields(MEMBER, "x")
    fields[position] = value
    assert read_message([CLAIM, *fields]) is None


@pytest.mark.parametrize("position", [0, 2, 3, 5, 7, 9, 10, 11])
def test_a_cached_claim_with_other_field_types_parses_as_none(position: int) -> None:
    ones = Member("a", "10.0.0.1", 1, generation=1, incarnation=1, state=Liveness.LEFT, stopped=True)
    fields = claim_fields(ones, "x")
    assert read_claim(fields) == Claim(ones, "x")
    assert read_claim([*fields[:position], float(str(fields[position])), *fields[position + 1 :]]) is None
    assert read_claim(fields) == Claim(ones, "x")


def test_records_are_interned() -> None:
    claims = [read_claim(claim_fields(MEMBER, source)) for source in ("x", "y")]
    assert all(claims)
    assert len({id(claim.member) for claim in claims if claim is not None}) == 1


def test_the_messages_of_a_datagram_are_read_in_order_and_the_rest_counted() -> None:
    claim = [CLAIM, *claim_fields(MEMBER, "x")]
    lists: list[object] = [[PING, 1, "a"], claim, [True, *claim[1:]], [CLAIM, 1], [*claim, "later"], "text", [ACK, 2]]
    found = [Ping(1, "a"), Claim(MEMBER, "x"), Claim(MEMBER, "x"), Ack(2)]
    assert read_messages(lists) == (found, 3)


@pytest.mark.slow
@given(ANYTHING)
def test_nothing_raises(value: object) -> None:
    read_message(value)
    read_claim(value)
    read_stream(value, 10)


@pytest.mark.slow
@given(st.sampled_from([PING, PING_REQUEST, ACK, NACK, CLAIM, PUSH, PULL]), st.lists(ANYTHING, max_size=13))
def test_nothing_raises_behind_a_known_kind(kind: int, fields: list[object]) -> None:
    read_message([kind, *fields])
    read_stream([kind, *fields], 10)


@pytest.mark.parametrize("is_answer", [False, True])
def test_tables_round_trip_and_count_refused_claims(is_answer: bool) -> None:
    payload = exchange_payload(b"cluster", [(MEMBER, "x")], is_answer=is_answer)
    assert read_stream(payload, 1) == Exchange(b"cluster", [Claim(MEMBER, "x")], is_answer)
    table = payload[2]
    assert isinstance(table, list)
    table.append(["nonsense"])
    assert read_stream(payload, 2) == Exchange(b"cluster", [Claim(MEMBER, "x")], is_answer, refused=1)
    assert read_stream(payload, 1) is None


@pytest.mark.parametrize("payload", [[PUSH], [PUSH, "text", []], [PUSH, b"c" * 65, []], [PUSH, b"c", None], None, [[]]])
def test_malformed_tables_read_as_none(payload: object) -> None:
    assert read_stream(payload, 10) is None
