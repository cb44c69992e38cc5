"""Hosts that subscribe to key events, and record what they receive as ``Notification``.

The protocol comes from ``dynacache.client.watching``, and this module adds only streams and timers. A subscriber is
a separate host, because a subscription outlives calls and has its own connections. Some are slow, and some
resubscribe every few seconds.
"""

from typing import Any

import attrs

from dynacache.client.calls import Call
from dynacache.client.watching import Conversation, Conversations, KeyEvent, Watch
from dynacache.common.interests import EventsLost
from dynacache.common.namespaces.names import DEFAULT, qualify
from dynacache.common.namespaces.names import prefix as prefix_of
from dynacache.common.wire.messages import HAPPENED, SUBSCRIBED, UNSUBSCRIBE
from dynacache.errors import InvalidRequest
from dynacache.types import KeyChange

from ..recording.evidence import Notification, Subscriber
from ..recording.history import OperationKind
from ..workload.operations import Operation
from .clients import SimClient
from .running import Running

_LOOK_S = 0.5
"""How often the member list is checked, as in the real clients."""
_AWAY_S = 2.0
"""The gap between two subscriptions, in which nodes have no subscriber."""


@attrs.define(eq=False, repr=False)
class _Following:
    """One subscription."""

    subscriber: Subscriber
    conversations: Conversations[KeyEvent]
    wanted: Watch
    asked: dict[Conversation[KeyEvent], tuple[int, float]] = attrs.field(factory=dict)
    """The sequence number and time of the poll in progress."""
    quiet_s: dict[str, float] = attrs.field(factory=dict)
    """When the last empty poll was sent, by node."""


@attrs.define(eq=False, repr=False)
class SimSubscriber(SimClient):
    """A host with one subscription at a time."""

    pause_s: float = 0.0
    """The pause between two polls of the same node."""
    lasts_s: float = 0.0
    """How long a subscription lasts before it is replaced, or 0 for ever."""
    subscribed: list[Subscriber] = attrs.field(factory=list)
    _following: _Following | None = None
    _number: int = 0

    def subscribe(self, operation: Operation) -> None:
        """Start subscribing, for the rest of the run."""
        given = operation.arguments
        head = prefix_of(given.get("namespace", b"").decode())
        self.lasts_s = given.get("lasts_s", 0.0)
        self._begin(Watch(head, head + given["prefix"], KeyChange(given["changes"])))

    def settle_down(self) -> None:
        """From now on, poll without pauses and keep the subscription."""
        self.pause_s = self.lasts_s = 0.0

    def is_quiet(self, nodes: list[str], since_s: float) -> bool:
        """Return whether each of these nodes has answered a poll with nothing since the given time."""
        following = self._following
        return following is None or all(following.quiet_s.get(node, 0.0) >= since_s for node in nodes)

    def _begin(self, wanted: Watch) -> None:
        name = f"{self.name}.{len(self.subscribed)}" if self.subscribed else self.name
        subscriber = Subscriber(name, wanted.prefix, int(wanted.changes), self.recorder.next_sequence())
        self.subscribed.append(subscriber)
        self._following = _Following(subscriber, Conversations(wanted, self._random), wanted)
        self._look(self._following)
        if self.lasts_s:
            self.heap.after(self.lasts_s, self._close, self._following)

    def _close(self, following: _Following) -> None:
        """Unsubscribe at every node, and subscribe again later."""
        if following is not self._following or not self.lasts_s:
            return
        self.recorder.coverage["a subscription was closed"] += 1
        self._following = None
        self.subscribed[-1] = attrs.evolve(following.subscriber, ended_sequence=self.recorder.next_sequence())
        for one in following.asked:
            self._leave(following, one)
        following.asked.clear()
        self.heap.after(_AWAY_S, self._begin, following.wanted)

    def _look(self, following: _Following) -> None:
        if following is not self._following:
            return
        begun, ended = following.conversations.follow(self.router.nodes)
        for one in ended:
            del following.asked[one]
            self._leave(following, one)
        self.heap.after(_LOOK_S, self._look, following)
        for one in begun:
            following.asked[one] = (0, 0.0)
            self._ask(following, one)

    def _ask(self, following: _Following, one: Conversation[KeyEvent]) -> None:
        """Send the next poll, unless the subscription is closed."""
        if one in following.asked:
            following.asked[one] = (self._call(following, one, one.next_call()), self.heap.now_s)

    def _leave(self, following: _Following, one: Conversation[KeyEvent]) -> None:
        farewell = one.farewell()
        if farewell is not None:
            self._call(following, one, farewell)

    def _call(self, following: _Following, one: Conversation[KeyEvent], call: Call[Any]) -> int:
        """Send a request and return its sequence number."""
        call.waiter = following, one
        self._number += 1
        now_s = self.heap.now_s
        call.deadline_s = now_s + (self.timeout_s if call.timeout_s is None else call.timeout_s)
        sequence = self.recorder.next_sequence()
        operation = Operation(self._number, 0.0, self.index, OperationKind.SUBSCRIBE, b"")
        running = Running(operation, operation.kind, call, sequence, now_s, None)
        self.running[self._number] = running
        self._attempt(running)
        return sequence

    def _finish(self, running: Running) -> None:
        del self.running[running.operation.number]
        call = running.call
        following, one = call.waiter
        if call.message[0] == UNSUBSCRIBE and call.error is None and call.reply is not None and call.reply[2]:
            self._tell(following, one, "closed", asked_sequence=running.call_sequence)
        if one not in following.asked:
            return
        try:
            received = one.answered(call, self.clock.now_ms(self.heap.now_s))
        except InvalidRequest:
            self._following = None
            following.asked.clear()
            self._tell(following, one, "refused")
            return
        for each in received:
            if isinstance(each, KeyEvent):
                key = one.wanted.head + each.key if one.wanted.head else qualify(DEFAULT, each.key)
                self._tell(following, one, "event", change=int(each.change), key=key, event_ms=round(each.at * 1000))
            elif isinstance(each, EventsLost):
                self.recorder.coverage["events lost" if each.count else "events lost, nobody knows how many"] += 1
                self._tell(following, one, "lost", count=each.count)
        self._note_answer(following, one, call)
        delay_s = max(one.pause_s, self.pause_s)
        if delay_s:
            self.heap.after(delay_s, self._ask, following, one)
        else:
            self._ask(following, one)

    def _note_answer(self, following: _Following, one: Conversation[KeyEvent], call: Call[Any]) -> None:
        """Record the fields of an answer other than its events."""
        reply = call.reply if call.error is None else None
        if reply is None:
            return
        sequence, asked_s = following.asked[one]
        if reply[0] == SUBSCRIBED:
            self._tell(following, one, "subscribed", asked_sequence=sequence)
        elif reply[0] == HAPPENED and reply[2] is not None and not reply[4]:
            following.quiet_s[one.endpoint.address[0]] = asked_s
            self._tell(following, one, "quiet", asked_sequence=sequence)

    def _tell(self, following: _Following, one: Conversation[KeyEvent], kind: str, **what: Any) -> None:
        sequence, at_s = self.recorder.stamp()
        notification = Notification(sequence, at_s, following.subscriber.name, one.endpoint.address[0], kind, **what)
        self.recorder.notifications.append(notification)
        self.recorder.hashed("notification", notification)
