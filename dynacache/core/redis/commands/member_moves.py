"""Moves a list element or a set member between partitions (``redis.moves``).

While a member of the cluster lacks `VOTED_TAKES`, the source's coordinator decides the winner without a vote.
"""

from collections import Counter
from typing import Final

import attrs

from dynacache.common.features import VOTED_TAKES
from dynacache.core.redis import native
from dynacache.core.redis.client import Client
from dynacache.core.redis.commands.reservations import Reservation
from dynacache.core.redis.moves import carry_out, in_turn
from dynacache.core.redis.plans import Script
from dynacache.core.redis.replies import CommandError
from dynacache.core.redis.stepwise import retries

_ONE_FROM: Final = {"left": 1, "right": -1}
"""The count with which ``list.remove`` removes the occurrence that is nearest to an end."""
_SKIPPED_LIMIT: Final = 64


def move_element(
    client: Client, source: bytes, target: bytes, *, source_side: str, target_side: str
) -> Script[bytes | None]:
    """Move an element from the end of a list, and return it as it is stored. Return None if the list is empty."""
    claims = client.shared.claims.setdefault(source, {})
    claims[client] = None
    reservation = Reservation(client, source)
    move = _ElementMove(client, source, target, source_side, target_side, reservation)
    try:
        is_moved = yield from carry_out(client, source, move)
    except CommandError as error:
        yield from reservation.release()
        error.is_undone = True  # a lease is no write, and a copy only stays if the error is UNCERTAIN already
        raise
    else:
        element, claims[client] = claims[client], None
        yield from reservation.release()
        return element if is_moved else None
    finally:
        del claims[client]
        if not claims:
            del client.shared.claims[source]


def move_member(client: Client, source: bytes, target: bytes, member: bytes) -> Script[bool]:
    """Move a member of a set, and return whether the source had it."""
    return in_turn(client, (source, member), carry_out(client, source, _MemberMove(client, source, target, member)))


@attrs.define(eq=False)
class _ElementMove:
    """A `Move` from a list. Each caller pushes a copy of its own, so a loser removes exactly one.

    It passes over the elements that other clients of this node are moving. Those of other nodes are unknown until a
    `Reservation` is refused, and a slower node would lose to them for ever. So after a loss, it also passes over a
    random number.
    """

    client: Client
    source: bytes
    target: bytes
    source_side: str
    target_side: str
    reservation: Reservation
    _element: bytes = attrs.field(default=b"", init=False)
    _losses: int = attrs.field(default=0, init=False)

    def copy(self) -> Script[bool]:
        """Push an element from the end of the source."""
        claims = self.client.shared.claims[self.source]
        pauses = retries(self.client)
        while True:
            claims[self.client] = None
            yield from self.reservation.release()
            skipped = self.client.random.randrange(min(4**self._losses, _SKIPPED_LIMIT))
            earlier = Counter(claims.values())  # the read may still show what they take meanwhile
            elements = yield from self._nearest(len(claims) + skipped)
            if not elements:
                return False
            if free := _unclaimed(elements, earlier | Counter(claims.values())):
                index = free[skipped % len(free)]
                self._element = claims[self.client] = elements[index]
                if (yield from self._reserve(occurrence=elements[:index].count(self._element))):
                    break
                self._losses += 1
            yield next(pauses)
        yield native.call(self.target, f"list.push_{self.target_side}", [self._element])
        return True

    def _reserve(self, occurrence: int) -> Script[bool]:
        """Return whether no other move has the element, or has taken it since it was read."""
        if not (yield from self.reservation.acquire(self._element, occurrence)):
            return False
        self.client.shared.pins.add(self.source)
        whole_list = 0, None
        nearest = self.source_side == "right", 0, 1
        return bool((yield native.call(self.source, "list.positions", self._element, *whole_list, *nearest)))

    def _nearest(self, count: int) -> Script[list[bytes]]:
        is_left = self.source_side == "left"
        bounds = (0, count) if is_left else (-count, None)
        elements: list[bytes] = yield native.call(self.source, "list.range", *bounds)
        return elements if is_left else elements[::-1]

    def take(self) -> Script[bool]:
        """Remove the element if it is still there."""
        if self.client.shared.host.has_feature(VOTED_TAKES):
            taken = yield native.call(self.source, "list.take", self._element, self.source_side == "right")
        else:
            taken = yield native.call(self.source, "list.remove", self._element, _ONE_FROM[self.source_side])
        self._losses += not taken
        return bool(taken)

    def withdraw(self) -> Script[None]:
        """Remove one copy, unless another client has popped it."""
        yield native.call(self.target, "list.remove", self._element, _ONE_FROM[self.target_side])


def _unclaimed(elements: list[bytes], claimed: Counter[bytes | None]) -> list[int]:
    """Return the indexes of the elements that are not claimed."""
    free = []
    for index, element in enumerate(elements):
        claimed[element] -= 1
        if claimed[element] < 0:
            free.append(index)
    return free


@attrs.define(eq=False)
class _MemberMove:
    """A `Move` of a set member. Concurrent moves share the copy, so only a sole writer withdraws it after a loss."""

    client: Client
    source: bytes
    target: bytes
    member: bytes
    _version: bytes | None = attrs.field(default=None, init=False)
    """That of the copy, if this move has created it."""

    def copy(self) -> Script[bool]:
        """Add the member if the source has it."""
        (is_member,) = yield native.call(self.source, "set.contains", [self.member])
        if not is_member:
            return False
        if not self.client.shared.host.has_feature(VOTED_TAKES):
            yield native.call(self.target, "set.add", [self.member])
            return True
        addition = native.call(self.target, "set.add", [self.member])
        is_new, version = yield native.atomic([addition, native.call(self.target, "set.version", self.member)])
        self._version = version if is_new else None
        return True

    def take(self) -> Script[bool]:
        """Remove the member if it is still there."""
        if self.client.shared.host.has_feature(VOTED_TAKES):
            return bool((yield native.call(self.source, "set.take", self.member)))
        return bool((yield native.call(self.source, "set.remove", [self.member])))

    def withdraw(self) -> Script[None]:
        """Remove the copy if it has not been added again."""
        if self._version is not None:
            yield native.call(self.target, "set.take", self.member, self._version)
