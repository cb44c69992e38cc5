"""Decides which cache fills the plain write may take: those of a loader that need no quorum read, and are allowed.

Any other fill is left to a transaction, which forwards it, reads a quorum, refuses it or names its error.
"""

from functools import partial
from typing import Final

import attrs

from dynacache.common.versioning.layout import KIND_AT, MANY
from dynacache.common.wire.messages import SET
from dynacache.common.wire.requests import position
from dynacache.core.coordinator.local.fills import FillLimits, PlainFill, is_dated_ahead, may_fill, parse_fill
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.coordinator.read.leases import Leases
from dynacache.core.coordinator.request.parse import is_lease
from dynacache.core.coordinator.request.routing import Router
from dynacache.core.events import Message
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.routes import Route
from dynacache.errors import InvalidContext
from dynacache.types import Level

FILL_LENGTH: Final = position(SET, "lease") + 1
"""The length of a loader's SET."""

_FLAGS_AT: Final = position(SET, "flags")
_ONE: Final = int(Level.ONE)


@attrs.define(eq=False)
class PlainFills:
    """Checks fills against the local replica."""

    cluster: ClusterView
    local: LocalStore
    router: Router
    leases: Leases
    limits: FillLimits

    def admit(self, message: Message, key: bytes, partition: int, route: Route, level: int) -> PlainFill | None:
        """Return the fill to write at once, or None. The message has been checked up to its tags."""
        flags, _, _, operation_id, tags, token, seen, lease = message[_FLAGS_AT:]
        if level != _ONE or flags or operation_id is not None or seen is not None or not is_lease(lease):
            return None
        if not (self.cluster.answers_alone(route) and self.router.grants_leases(route, partition)):
            return None
        local = self.local
        try:
            fill = parse_fill(local.turn, key, token)
        except InvalidContext:
            return None
        if fill.context.clock and is_dated_ahead(local.turn, fill.context):
            return None
        record = local.load(route, partition, key)
        if record is not None and record[KIND_AT] == MANY:
            return None
        if not may_fill(local, self.limits, partition, key, fill, tuple(tags or ()), record, 0):
            return None
        context = None if record is None and not fill.context.clock else fill.context
        return PlainFill(fill.time, record, context, partial(self.leases.release, key, lease))
