"""The request table keeps the released layout, and its helpers follow it."""

import pytest

from dynacache.common.wire import messages as m
from dynacache.common.wire.requests import REQUESTS, build, field_of, fields_of
from dynacache.errors import InvalidRequest

RELEASED = {
    m.GET: "key level timeout_ms flags context seen part lease",
    m.SET: "key payload_flags payload level timeout_ms ttl_ms flags condition context operation_id tags fill seen"
    " lease",
    m.DELETE: "key level timeout_ms flags condition context operation_id seen",
    m.TOUCH: "key ttl_ms level timeout_ms seen operation_id flags",
    m.INCREMENT: "key delta level timeout_ms ttl_ms operation_id seen ttl_on_create flags",
    m.CALL: "key call arguments level timeout_ms ttl_ms tags seen",
    m.BATCH: "requests level timeout_ms seen",
    m.TRANSACT: "keys language program token level timeout_ms sliced",
    m.SCAN: "cursor prefix pattern count timeout_ms flags",
    m.INVALIDATE: "scope namespace argument level timeout_ms strict",
    m.GET_HITS: "keys level timeout_ms tells_misses describes",
    m.WRITE_MANY: "keys values level timeout_ms ttl_ms operation_id tags",
    m.LEASE: "key lease level timeout_ms flags",
    m.RESTORE: "key entry level timeout_ms condition since",
    m.LOCK: "key owner ttl_ms timeout_ms only_renews only_asks",
    m.PUBLISH: "key payload_flags payload id",
    m.SUBSCRIBE: "prefix changes subscription",
    m.LISTEN: "subscription namespace_prefix channels patterns only_changes notifications",
    m.TRACK: "subscription names",
    m.EVENTS: "subscription taken wait_ms",
    m.UNSUBSCRIBE: "subscription",
    m.SCRIPT: "action argument",
    m.REPORT: "topic argument",
    m.COMMAND: "name arguments",
}


@pytest.mark.parametrize("kind", RELEASED)
def test_fields_are_only_appended(kind):
    released = RELEASED[kind].split()
    assert list(REQUESTS[kind].fields)[: len(released)] == released


def test_a_built_request_ends_at_its_last_given_field():
    assert build(m.PING) == [m.PING, 0]
    assert build(m.DELETE, context=b"version", key=b"k") == [m.DELETE, 0, b"k", 0, 0, 0, 0, b"version"]


def test_omitted_fields_have_their_defaults():
    assert fields_of([m.LOCK, 1, b"k"]) == [b"k", None, 0, 0, False, False]
    assert field_of([m.INVALIDATE, 1, 102], "strict") is True


def test_extra_fields_are_refused_unless_allowed():
    with pytest.raises(InvalidRequest, match="unsubscribe: got 4 fields, expected at most 3"):
        fields_of([m.UNSUBSCRIBE, 1, 7, 8])
    assert fields_of([m.UNSUBSCRIBE, 1, 7, 8], allows_more=True) == [7]
