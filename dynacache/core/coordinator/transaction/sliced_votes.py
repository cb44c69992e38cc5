"""The proposal of a sliced transaction. Its key locks hold its keys, and no other transaction joins it."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from dynacache.core.coordinator.transaction.transaction import Transaction
from dynacache.core.coordinator.voting.ballots import Ballot, Content, Outcome
from dynacache.core.runtime.jobs import Job, Pause


class SlicedProposal:
    """Changes that are complete before their ballot begins, and are stored over several turns after it."""

    may_appeal = False

    def __init__(self, transaction: Transaction, content: Content) -> None:
        self.members = [transaction]
        self._context = transaction.context
        self._content = content
        self.ballot = Ballot(
            transaction.context.ballots,
            self,
            transaction.route,
            transaction.partition,
            level=transaction.level,
            began_at=transaction.began_at,
            timeout_ms=transaction.timeout_ms,
        )

    def content_to_send(self) -> Content:
        """Return the changes."""
        return self._content

    def revised_bases(self, read_at: dict[bytes, int]) -> None:
        """It cannot examine its keys in one turn."""

    def decided(self) -> None:
        """`wait` finds the outcome in its next slice."""

    @contextmanager
    def until_stored(self, on_abandoned: Callable[[], None]) -> Iterator[None]:
        """Enclose the wait and the storing. If that ends early, other owners may be left with the changes."""
        try:
            yield
        except BaseException:
            if self.ballot.outcome is not Outcome.LOST:
                self.ballot.abandon()
                on_abandoned()
            raise
        finally:
            self.ballot.close()

    def wait(self, pause: Pause) -> Job[bool]:
        """Return whether it has won. Raises if the outcome is unknown, or another attempt would lose too.

        Reads of its keys wait meanwhile, but not for slow owners. Their repair would bring single keys from an owner
        that has voted.
        """
        turn = self._context.turn
        ballot = self.ballot
        until_s = turn.now_s + self._context.in_flight.settings.replica_timeout_ms / 1000
        with self._context.local.key_locks.storing(self._content.payload[::2]):
            while ballot.outcome is Outcome.OPEN and turn.now_s < until_s:
                yield pause
        while ballot.outcome is Outcome.OPEN:
            yield pause
        if ballot.outcome is Outcome.UNKNOWN:
            raise ballot.timed_out()
        if ballot.outcome is Outcome.LOST:
            ballot.check_loss()
        return ballot.outcome is Outcome.WON
