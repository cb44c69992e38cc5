"""Which writes count toward a client's limit during an overload."""

from dynacache.client.calls import Call
from dynacache.client.routing.backpressure import Urgency, urgency_of
from dynacache.common.wire.requests import REQUESTS


def urgency_of_write(row):
    fields = [[] if default is ... else default for default in row.fields.values()]
    return urgency_of([Call([row.kind, 0, *fields], 0, b"key", lambda *_: None, False, changes=True)])


def test_every_write_is_held_back_or_is_a_named_exception():
    writes = [row for row in REQUESTS.values() if row.writes]
    always_sent = {row.name for row in writes if urgency_of_write(row) is Urgency.ALWAYS_SENT}
    assert always_sent == {"invalidate", "lock", "publish", "command", "transact", "restore"}
