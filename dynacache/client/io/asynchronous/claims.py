"""Keeps a release behind the cancelled request that it undoes.

A *claim* is what a request takes at a node: a lock, a loader's lease or a subscription. A cancelled request stays in
flight and may still take its claim. Over another connection the release could arrive first, and the claim would last
until it expires. So later requests about that claim use the same connection, whose order the node keeps.
"""

from collections.abc import Callable, Hashable, Iterable
from functools import partial
from typing import Final

import attrs

from dynacache.client.calls import Call
from dynacache.client.io.asynchronous.link import AsyncLink
from dynacache.common.wire.messages import LISTEN, LOCK, SUBSCRIBE, TRACK, UNSUBSCRIBE
from dynacache.common.wire.requests import LEASE_AT, field_of

_SUBSCRIPTION_KINDS: Final = frozenset({SUBSCRIBE, LISTEN, TRACK, UNSUBSCRIBE})


def claim_of(call: Call[object]) -> Hashable | None:
    """Return the claim that a call takes, renews or releases, if any."""
    message = call.message
    kind = message[0]
    if kind == LOCK:
        return call.key, field_of(message, "owner")
    if kind in _SUBSCRIPTION_KINDS:
        return call.address, field_of(message, "subscription")
    if kind in LEASE_AT and (lease := field_of(message, "lease")):
        holder, *_ = lease
        return call.key, holder
    return None


@attrs.frozen
class _Ending:
    """Replaces the waiter of a cancelled call."""

    done_one: Callable[[], object]


class CancelledClaims(dict[Hashable, AsyncLink]):
    """The link of each claim whose request was cancelled and is still in flight."""

    def note(self, link: AsyncLink, calls: Iterable[Call[object]]) -> None:
        """Remember the claims of a cancelled task's calls until these end."""
        link.track_lone()
        for call in calls:
            if call.reply is None and call.error is None and (claim := claim_of(call)) is not None:
                self[claim] = link
                call.waiter = _Ending(partial(self.pop, claim, None))

    def followers(self, calls: Iterable[Call[object]]) -> dict[Call[object], AsyncLink]:
        """Return the calls that must follow a cancelled one, each with its link."""
        return {call: link for call in calls if (link := self.get(claim_of(call)))}
