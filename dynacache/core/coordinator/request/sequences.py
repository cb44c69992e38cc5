"""Groups forwarded requests into *sequences*, whose writes the receiver applies in order (``dispatch.slot_order``).

A sequence has what one connection forwards to one partition in one turn, except the reads of keys that it does not
write. Each request keeps its own reply, deadline and retry rule. One that is sent again stays in its sequence.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final, Protocol

import attrs

from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.wire.requests import keys_of, only_reads
from dynacache.core.events import ConnectionId, Message

RETURNED: Final = "the request has waited for earlier writes to its hash slot and was not run"
"""Refuses the rest of a long sequence before its deadline. The forwarder sends it to the same node again."""


class Member(Protocol):
    """A forwarded request."""

    client: ConnectionId
    message: list[Any]
    request_id: int
    sequence: int


@attrs.define(eq=False)
class Sequences:
    """The sequences that a node sends in this turn."""

    has_unsent: bool = False
    serve_own: Callable[[Message, int], None] = attrs.field(init=False)
    """Takes a request that this node has to coordinate after all, with the number of its sequence."""
    _begun: set[tuple[ConnectionId, int]] = attrs.field(factory=set)

    def begin(self, client: ConnectionId, partition: int) -> None:
        """Make a sequence of a connection's requests, including those that it has forwarded earlier in this turn."""
        self._begun.add((client, partition))
        self.has_unsent = True

    def number(self, unsent: Iterable[Member], partition_shift: int) -> None:
        """Give the members of each new sequence its number, at the end of the turn."""
        groups: dict[tuple[ConnectionId, int], list[Member]] = {}
        for request in unsent:
            keys = keys_of(request.message)
            if keys and not request.sequence:
                group = (request.client, partition_of_key(keys[0], partition_shift))
                if group in self._begun:
                    groups.setdefault(group, []).append(request)
        for requests in groups.values():
            written = {key for each in requests if not only_reads(each.message) for key in keys_of(each.message)}
            for request in requests:
                if not written.isdisjoint(keys_of(request.message)):
                    request.sequence = requests[0].request_id
        self._begun.clear()
        self.has_unsent = False
