"""What subscriptions of both I/O styles do, and the one that feeds a near cache. Each style adds its way of polling."""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, Generic, TypeVar

from dynacache.client.bindings import ModeT, Styled, stepwise
from dynacache.client.calls import Call
from dynacache.client.channels import changed_interest
from dynacache.client.io.session import Session
from dynacache.client.near import NearStore, Tracking
from dynacache.client.options import Duration
from dynacache.client.steps import Invoke, Shielded, Sleep, Steps
from dynacache.client.watching import (
    RETRY_LONGEST_S,
    SPARE_ATTEMPTS,
    Conversations,
    History,
    patience_s,
    resubscribe_pause_s,
)
from dynacache.common.encoding.values import Key
from dynacache.common.interests import EventsLost, Interest
from dynacache.errors import DynacacheError

ItemT = TypeVar("ItemT")


class BaseSubscription(Styled[ModeT], Generic[ModeT, ItemT]):
    """One conversation with each member, and the items that the caller has yet to take."""

    def __init__(
        self, session: Session, interest: Interest[ItemT], timeout_s: float, run: Callable[[Sequence[Call[Any]]], Any]
    ) -> None:
        """Use the client's ``subscribe`` or ``listen`` method instead of calling this."""
        self._session = session
        self._timeout_s = timeout_s
        self._host = session._host
        self._run = run
        """Sends the subscription's requests. A gateway checks them against its caller's token there."""
        self._conversations = Conversations(
            interest, self._host.new_random(), SPARE_ATTEMPTS, History(self._host.monotonic)
        )
        self._ready: deque[ItemT | EventsLost] = deque()
        self._is_open = False

    def _open(self) -> None:
        """Begin to poll."""
        raise NotImplementedError

    def _turn(self, until_s: float) -> Any:
        """Wait for an answer of any node, at most until a monotonic time, and add its items to ``_ready``."""
        raise NotImplementedError

    def _close(self) -> Any:
        """Unsubscribe. Closing again does nothing."""
        raise NotImplementedError

    @property
    def nodes(self) -> list[str]:
        """The nodes that have accepted the subscription."""
        return self._conversations.subscribed

    @stepwise
    def get(self, timeout: Duration | None = None) -> Steps[ItemT | EventsLost | None]:
        """Return the next item, or None once ``timeout`` seconds have passed or the subscription is closed."""
        return self._next(patience_s(timeout))

    @stepwise
    def change(self, *channels: Key, patterns: Iterable[Key] = ()) -> Steps[None]:
        """Replace the channels and patterns of a subscription from ``listen``. Queued messages are still delivered.

        Raises InvalidRequest or Overloaded, and then keeps the previous ones.
        """
        before = self._conversations.wanted
        yield Shielded(self._change_or_restore(changed_interest(before, channels, patterns), before))

    def _subscribe(self) -> Steps[None]:
        """Wait until every reachable node has accepted the subscription."""
        session = self._session
        until_s = self._host.monotonic() + self._timeout_s
        if session.pool.router.table is None:
            yield Invoke(partial(session.run, [session.requests.ping(timeout=self._timeout_s)]))
        self._open()
        self._is_open = True
        try:
            while self._is_open and not self._conversations.are_settled and self._host.monotonic() < until_s:
                yield Invoke(partial(self._turn, until_s))
            self._conversations.require_begun()
        except BaseException:
            yield Invoke(self._close)
            raise

    def _next(self, wait_s: float) -> Steps[ItemT | EventsLost | None]:
        until_s = self._host.monotonic() + wait_s
        while not self._ready and self._is_open:
            yield Invoke(partial(self._turn, until_s))  # at least once, so that polls run between calls that never wait
            if self._host.monotonic() >= until_s:
                break
        return self._ready.popleft() if self._ready else None

    def _change_or_restore(self, wanted: Interest[ItemT], before: Interest[ItemT]) -> Steps[None]:
        if refusal := (yield from self._change(wanted)):
            yield from self._change(before)
            raise refusal

    def _change(self, interest: Interest[ItemT]) -> Steps[DynacacheError | None]:
        calls = self._conversations.change(interest)
        yield list(calls.values())
        return self._conversations.changed(calls)


def feed_near_cache(
    store: NearStore, session: Session, kind: type[BaseSubscription[Any, Any]], settled: Any, wait_s: float
) -> Steps[None]:
    """Keep a near cache current until stopped. No step waits longer than ``wait_s`` for an item.

    The event ``settled`` is set when every reachable node has sent its first heartbeat, or subscribing has failed.
    """
    tracking = Tracking(store.settings.max_staleness)
    pause_s = 0.0
    while True:
        feed = kind(session, tracking, session.timeout_s, session.run)
        try:
            yield from feed._subscribe()
            while feed._is_open:
                if item := (yield from feed._next(wait_s)):
                    store.take(item)
                    pause_s = 0.0
                if not settled.is_set() and store.heard.issuperset(feed.nodes):
                    settled.set()
        except DynacacheError as error:
            pause_s = resubscribe_pause_s(pause_s, error)
        finally:
            store.reset()
            settled.set()
            yield Invoke(feed._close)
        yield Sleep(pause_s or RETRY_LONGEST_S)
