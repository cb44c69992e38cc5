"""Acknowledgements that wait for a slow disk, while everything else is served.

While ``NodeState.disk_is_slow``, this node's replica counts toward a write only once the write is synced. Other
replicas can reach the consistency level sooner. If they cannot, the write waits for the disk.

As a replica, the node answers at once with its refusals and conflicts, marks that answer as unsynced, and sends a plain
acknowledgement after the sync. The coordinator counts only the second message. After the first, it neither waits for
the replica as first owner nor keeps a hint. Read repair counts the first, because a replica's answer to a read can be
unsynced too.
"""

from collections import deque
from collections.abc import Callable
from typing import Protocol

import attrs

from dynacache.core.events import ConnectionId, Effects, Message


class OwnVote(Protocol):
    """This node's acknowledgement of a change that it coordinates."""

    def is_awaited(self) -> bool:
        """Return whether the client is still waiting."""

    def settle(self, *, is_synced: bool) -> None:
        """Count the vote, or note that it will never come."""


@attrs.define(eq=False)
class SyncWaiters:
    """Votes and replies to peers, each with the position in the log that must be synced first."""

    position: Callable[[], int] = int
    """Returns the position of the latest change."""
    _votes: deque[tuple[int, OwnVote]] = attrs.field(factory=deque)
    _replies: deque[tuple[int, ConnectionId, Message]] = attrs.field(factory=deque)
    _abandoned: list[OwnVote] = attrs.field(factory=list)

    def __bool__(self) -> bool:
        return bool(self._votes or self._replies or self._abandoned)

    def add_vote(self, vote: OwnVote) -> None:
        """Settle a vote once the changes so far are synced."""
        self._drop_unneeded()
        self._votes.append((self.position(), vote))

    def add_reply(self, connection: ConnectionId, reply: Message) -> None:
        """Send a reply to a peer once the changes so far are synced."""
        self._replies.append((self.position(), connection, reply))

    def has_waiting_client(self) -> bool:
        """Return whether a write that this node coordinates is unanswered."""
        self._drop_unneeded()
        return bool(self._votes or self._abandoned)

    def abandon(self) -> None:
        """Give up on the sync. The replies are dropped, and the next ``release`` refuses the votes."""
        self._abandoned += [vote for _, vote in self._votes]
        self._votes.clear()
        self._replies.clear()

    def release(self, synced: int, effects: Effects) -> None:
        """Settle the votes and send the replies up to a position. Call it within a turn."""
        while self._abandoned:
            self._abandoned.pop(0).settle(is_synced=False)
        while self._votes and self._votes[0][0] <= synced:
            _, vote = self._votes.popleft()
            vote.settle(is_synced=True)
        while self._replies and self._replies[0][0] <= synced:
            _, connection, reply = self._replies.popleft()
            effects.send(connection, reply)

    def _drop_unneeded(self) -> None:
        while self._votes and not self._votes[0][1].is_awaited():
            self._votes.popleft()
