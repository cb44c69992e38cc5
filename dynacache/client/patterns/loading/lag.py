"""Shares the loads that begin within ``max_database_lag`` of their key's last change, and so may read an old row.

Such a result is stored until the lag ends. Its fill is dated just after the change, so it loses to every later one, and
its own timestamp does not prolong the lag. Only the node knows when a tag or pattern was invalidated, so it is asked.

A load that outlasts the lag stores nothing under its key. It *hands over* its result under a key that is named after
the change, which any further change puts out of reach. Only callers that began to wait during the lag look there.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

import attrs

from dynacache.client.calls import Call, call_of
from dynacache.client.patterns.loading.leases import Lease
from dynacache.client.patterns.results.codec import Encoded
from dynacache.client.patterns.results.entries import variant_key
from dynacache.client.requests import Requests
from dynacache.client.results import Reply
from dynacache.client.serializers import Codec
from dynacache.client.tags import tags_field
from dynacache.client.values import Key
from dynacache.types import Level
from dynacache.versioning.hybrid_clock import milliseconds
from dynacache.versioning.records.fill_tokens import PROBE_TIME, dated
from dynacache.wire.messages import PAYLOAD_RAW, SET
from dynacache.wire.metadata import META_LAST_CHANGE
from dynacache.wire.requests import build

_UNDECODED = Codec(lambda encoded: encoded, decode=lambda flags, payload: (flags, payload))


class LastChange(NamedTuple):
    """A node's answer to a probe."""

    time: int
    """The timestamp of the key's last write, delete or invalidation, or a later one."""
    now_ms: int


def _read_last_change(reply: Reply, _: object, __: int) -> LastChange | None:
    answer = reply[-1].get(META_LAST_CHANGE) if type(reply[-1]) is dict else None
    return None if answer is None else LastChange(*answer)


@attrs.define(eq=False)
class Lag:
    """The requests with which one call shares a load."""

    _requests: Requests
    _lease: Lease
    _shape: bytes
    tags: Sequence[Key]

    def end_ms(self, change: LastChange) -> int:
        """Return when every database replica has a change, by the node's clock."""
        return milliseconds(change.time) + int(1000 * self._requests.options.database_lag_s)

    def probe(self, token: bytes) -> Call[LastChange | None]:
        """Return the call that asks for the last change.

        Its result is None if the key has been written since the token's miss, or if the node is of 0.7.0 or earlier.
        """
        lease = self._lease
        message = build(
            SET,
            key=lease.key,
            payload_flags=PAYLOAD_RAW,
            payload=b"",
            level=Level.ONE.value,
            tags=tags_field(self.tags),
            fill=dated(token, PROBE_TIME),
            lease=[self._requests.next_id(), lease.lease_ms, 0],  # it reaches the lease's node, and releases nothing
        )
        return _hurried(call_of(message, lease.key, _read_last_change, lease.timeout_s))

    def hand_over(self, key: Key, change: LastChange, result: Encoded) -> Call[Any]:
        """Return the write that leaves a result for the waiting callers. Raises InvalidRequest if it is too large."""
        requests = self._requests.with_codec(_UNDECODED)
        ttl_s = self._lease.lease_ms / 1000
        name = self._handover_key(key, change)
        return _hurried(requests.set(name, result, ttl=ttl_s, level="one", timeout=self._lease.timeout_s))

    def take_over(self, key: Key, change: LastChange) -> Call[Any]:
        """Return the read of a result that has been handed over. It is left encoded."""
        requests = self._requests.with_codec(_UNDECODED)
        name = self._handover_key(key, change)
        return _hurried(requests.fetch(name, level="one", max_staleness=0, timeout=self._lease.timeout_s))

    def _handover_key(self, key: Key, change: LastChange) -> Key:
        return variant_key(key, self._shape, b"lag %d" % change.time, self.end_ms(change))


def _hurried(call: Call[Any]) -> Call[Any]:
    call.hurried = True
    return call
