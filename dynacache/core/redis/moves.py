"""The rule for moving a key, a list element or a set member between partitions.

One caller wins, and a crash leaves the data in one place or both, never in neither:

1. Write the copy to the target.
2. Take the original from the source if it is still what was copied. The source's owners vote on that.
3. After losing, withdraw the copy and start again. A missing source then gives Redis's answer for that.

A withdrawal must never remove the only copy of a winner with the same target. It may leave one too many instead. If
the outcome of the vote is unknown, the copy stays.

So that few moves lose, those at one node take turns, or choose different elements. No guarantee depends on that.
"""

from typing import Protocol

from dynacache.core.redis.blocking import STALL_TIMEOUT_MS
from dynacache.core.redis.client import Client
from dynacache.core.redis.plans import Script, Sleep
from dynacache.core.redis.replies import CommandError, uncertain
from dynacache.core.redis.stepwise import retries


class Move(Protocol):
    """The steps of one move."""

    def copy(self) -> Script[bool]:
        """Write what the source holds to the target. Return False if there is nothing to move."""

    def take(self) -> Script[bool]:
        """Remove what was copied from the source. Return False if that is not there any more."""

    def withdraw(self) -> Script[None]:
        """Undo the copy."""


def carry_out(client: Client, source: bytes, move: Move) -> Script[bool]:
    """Run a move from a qualified key, and return whether it has moved anything."""
    pauses = retries(client)
    while True:
        client.shared.pins.add(source)  # another replica may still have what a rival has taken
        if not (yield from move.copy()):
            return False
        try:
            if (yield from move.take()):
                return True
            pause = next(pauses)
        except CommandError as error:
            if not error.text.startswith("UNCERTAIN"):
                yield from _withdraw(move)
                error.is_undone = True
            raise
        yield from _withdraw(move)
        yield pause


def _withdraw(move: Move) -> Script[None]:
    try:
        yield from move.withdraw()
    except CommandError as error:
        raise uncertain(error) from None


def in_turn(client: Client, subject: tuple[bytes, ...], script: Script[bool]) -> Script[bool]:
    """Run a script after the earlier ones with the same subject. One that stalls loses its place."""
    queues = client.shared.moving
    queue = queues.setdefault(subject, {})
    queue[client] = None
    first = None
    first_since_ms = 0
    try:
        while (current := next(iter(queue))) is not client:
            if current is not first:
                first = current
                first_since_ms = client.now_ms()
            elif client.now_ms() - first_since_ms >= STALL_TIMEOUT_MS:
                _leave(current, subject)
                continue
            yield Sleep(STALL_TIMEOUT_MS / 1000)
            if client not in queue:  # it was first, and did not run in time
                break
        return (yield from script)
    finally:
        _leave(client, subject)


def _leave(client: Client, subject: tuple[bytes, ...]) -> None:
    queues = client.shared.moving
    queue = queues.get(subject, {})
    if client in queue:
        del queue[client]
        if queue:
            next(iter(queue)).wake()
        else:
            del queues[subject]
