"""The SET that a session writes out as a literal is the one that the request table builds."""

import pytest

from dynacache.common.wire.requests import RID_AT, field_of
from tests.core.redis.local import Local
from tests.messages import set_message


@pytest.mark.parametrize(("command", "ttl_ms"), [("SET key value", 0), ("SETEX key 60 value", 60_000)])
def test_an_inline_set_equals_the_built_one(command, ttl_ms):
    local = Local()
    session = local.open()
    local.send(session, command)
    session.advance(local.now_s)
    (request,) = session.requests
    operation_id = field_of(request, "operation_id")
    assert operation_id
    assert list(request) == set_message(b"key", b"value", rid=request[RID_AT], ttl_ms=ttl_ms, operation_id=operation_id)
