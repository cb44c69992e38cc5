"""Subscriptions at the client: one conversation with every node, and what the caller is told of them.

What: a `Watch` says which changes of which keys; a `Conversation` with one node asks (`next_call`) and takes the answer
(`answered`): events, how many were lost, or that the subscription is gone and has to be made anew; `farewell` gives the
place at the node back. `Conversations` keeps one with each member of the cluster.

Invariants: every event that a node queued for this subscriber is told once, in that node's order, or counted in an
`EventsLost`; where it cannot be known how many were lost (the node was restarted, or forgot a subscriber that was away
for long, or could not be reached to begin with), its ``count`` is None. Between nodes there is no order but time's.

Why polls: the next question says what was taken, so an answer that is lost with its connection is sent again, and a
caller who is slow makes queues of bounded size overflow at the nodes instead of growing here. Why the number of a
subscription is drawn here: one that was taken, but whose answer was lost or not waited for, can then be asked for again
without taking a second place, and be given back.
"""

from collections.abc import Sequence
from random import Random
from typing import Any, Final

import attrs

from dynacache.client.calls import Call
from dynacache.client.endpoints import Endpoint, Misdirected
from dynacache.client.results import Reply, read_pong
from dynacache.client.scanning import prefix_bytes, qualified_prefix
from dynacache.client.values import Key
from dynacache.errors import (
    DynacacheError,
    InvalidRequest,
    Overloaded,
    ProtocolError,
    UnavailableError,
    UncertainError,
)
from dynacache.types import KeyChange
from dynacache.wire.messages import EVENTS, HAPPENED, PING, SUBSCRIBE, SUBSCRIBED, UNSUBSCRIBE

__all__ = [
    "FAREWELL_S",
    "LOOK_S",
    "POLL_WAIT_S",
    "RETRY_FIRST_S",
    "RETRY_LONGEST_S",
    "Conversation",
    "Conversations",
    "EventsLost",
    "KeyEvent",
    "Watch",
    "rediscovery",
    "watch",
]

POLL_WAIT_S: Final = 5.0
"""How long a node may wait for something to happen before it answers that nothing did."""

RETRY_FIRST_S: Final = 0.2
"""Pause after a node could not be reached; doubles at each repetition."""

RETRY_LONGEST_S: Final = 5.0
LOOK_S: Final = 0.5
"""How often a subscription checks who the members are."""
FAREWELL_S: Final = 1.0
"""The longest that closing a subscription waits for the nodes to know."""
_ANSWER_S: Final = 2.0
"""Time beyond the node's wait in which its answer must arrive."""

_ALL: Final = KeyChange.SET | KeyChange.DELETE | KeyChange.EXPIRE | KeyChange.EVICT
_BY_NAME: Final = {change.name.lower(): change for change in KeyChange if change.name}


@attrs.frozen
class KeyEvent:
    """Something happened to a key: ``at`` (seconds since 1970, by the cluster's clock), as ``node`` saw it."""

    change: KeyChange
    key: bytes
    at: float
    node: str


@attrs.frozen
class EventsLost:
    """So many events of a node were lost because they were not taken in time; None: nobody knows how many."""

    node: str
    count: int | None


@attrs.frozen
class Watch:
    """Which keys and which changes. ``head`` is what the qualified keys of the namespace begin with."""

    head: bytes
    prefix: bytes
    changes: KeyChange

    def plain(self, key: bytes) -> bytes:
        """Return the application's key of a qualified one."""
        return key[len(self.head) :] if self.head else key if key[0] else key[2:]


def watch(head: bytes, prefix: Key, changes: Sequence[KeyChange | str] | None) -> Watch:
    """Return what a caller wants to be told of. Raises InvalidRequest that names what is wrong."""
    plain = prefix_bytes("prefix", prefix)
    wanted = _ALL if changes is None else KeyChange(0)
    for change in [changes] if isinstance(changes, str) else changes or ():
        found = _BY_NAME.get(change) if isinstance(change, str) else change
        if not isinstance(found, KeyChange):
            raise InvalidRequest(f"changes: got {change!r}, expected some of {', '.join(_BY_NAME)}")
        wanted |= found
    if not wanted:
        raise InvalidRequest(f"changes: got none, expected some of {', '.join(_BY_NAME)}")
    return Watch(head, qualified_prefix(head, plain), wanted)


def rediscovery(timeout_s: float) -> Call[bool]:
    """Return a ping to send while no member is reachable. It may go to a seed, which conversations never would."""
    return Call([PING, 0], 0, None, read_pong, False, False, timeout_s, once=True)


@attrs.define(eq=False)
class Conversation:
    """One node, and how far it has told us. ``late``: it may have had something to tell before we first asked."""

    wanted: Watch
    endpoint: Endpoint
    number: int
    """The subscription's: the one that was drawn for it, unless the node says another."""
    late: bool = False
    subscribed: bool = False
    """The node has taken the subscription at least once."""
    failure: DynacacheError | None = None
    """What became of the last question, if it was not answered."""
    pause_s: float = 0.0
    """What to wait before the next question; 0 unless the last one failed."""
    _is_known: bool = False
    """The node has a queue for us, as far as we have heard."""
    _taken: int = 0

    @property
    def name(self) -> str:
        """The node's name, its address before that is known."""
        return self.endpoint.node_id or str(self.endpoint)

    def next_call(self) -> Call[Any]:
        """Return the next question: to subscribe, or for what has happened."""
        if self._is_known:
            message = [EVENTS, 0, self.number, self._taken, int(POLL_WAIT_S * 1000)]
            return self._call(message, POLL_WAIT_S + _ANSWER_S)
        return self._call([SUBSCRIBE, 0, self.wanted.prefix, int(self.wanted.changes), self.number], _ANSWER_S)

    def farewell(self) -> Call[Any] | None:
        """Return what gives the place at the node back, whatever question is still under way. None where the last one
        failed: such a node is not waited for, it frees the place by itself."""
        return None if self.failure else self._call([UNSUBSCRIBE, 0, self.number], FAREWELL_S)

    def _call(self, message: list[Any], timeout_s: float) -> Call[Any]:
        call: Call[Any] = Call(message, 0, None, _decode, False, False, timeout_s)
        call.address, call.once = self.endpoint.address, True
        return call

    def answered(self, call: Call[Any], wall_ms: int) -> list[KeyEvent | EventsLost]:
        """Take the end of a question; return what the caller is to hear. Raises InvalidRequest if this can never work
        (key events are off)."""
        try:
            reply = call.result(wall_ms)
        except InvalidRequest:
            raise
        except Misdirected:
            return []
        except DynacacheError as error:
            self.failure = error
            self.pause_s = min(max(2 * self.pause_s, RETRY_FIRST_S), RETRY_LONGEST_S)
            self.late = self.late or not self.subscribed
            return []
        self.failure, self.pause_s = None, 0.0
        if reply[0] == SUBSCRIBED:
            self._is_known, self.number, self._taken = True, reply[2], 0
            lost = self.late
            self.late, self.subscribed = False, True
            return [EventsLost(self.name, None)] if lost else []
        _, _, last, lost_count, laid = reply[:5]
        if last is None:
            self._is_known, self.late = False, True
            return []
        self._taken = last
        told: list[KeyEvent | EventsLost] = [EventsLost(self.name, lost_count)] if lost_count else []
        plain, name = self.wanted.plain, self.name
        told += [
            KeyEvent(KeyChange(laid[at]), plain(laid[at + 1]), laid[at + 2] / 1000, name)
            for at in range(0, len(laid), 3)
        ]
        return told


@attrs.define(eq=False)
class Conversations:
    """One with each member; those that join later are added, those that are gone are dropped."""

    wanted: Watch
    random: Random
    _open: dict[Endpoint, Conversation] = attrs.field(factory=dict)
    _begun: bool = False

    def follow(self, nodes: Sequence[Endpoint]) -> tuple[list[Conversation], list[Conversation]]:
        """Take the present members; return the conversations that begin now, and those that end."""
        begun = [
            Conversation(self.wanted, endpoint, self.random.getrandbits(62), self._begun)
            for endpoint in nodes
            if endpoint not in self._open
        ]
        ended = [one for endpoint, one in self._open.items() if endpoint not in nodes]
        self._open = {endpoint: one for endpoint, one in self._open.items() if endpoint in nodes}
        self._open |= {one.endpoint: one for one in begun}
        self._begun = True
        return begun, ended

    @property
    def are_settled(self) -> bool:
        """Whether there is nothing to wait for before `require_begun`: no node is still asked for the first time, and
        one at least has said yes or no."""
        ones = self._open.values()
        return all(one.subscribed or one.failure for one in ones) and any(
            one.subscribed or not _is_silence(one.failure) for one in ones
        )

    def require_begun(self) -> None:
        """Raise what keeps the subscription from beginning: that a node is full, of which the caller would hear nothing
        for who knows how long; or, if no node has taken it, what one of them said, or that none can be reached."""
        failures = [one.failure for one in self._open.values() if one.failure]
        is_begun = any(one.subscribed for one in self._open.values())
        for failure in failures:
            if isinstance(failure, Overloaded) or not (is_begun or _is_silence(failure)):
                raise failure
        if not is_begun:
            raise UnavailableError("; ".join(["no node can be reached to subscribe at", *map(str, failures)]))


def _is_silence(failure: DynacacheError | None) -> bool:
    """Return whether it says only that a node did not answer."""
    return type(failure) is UnavailableError or isinstance(failure, UncertainError)


def _decode(reply: Reply, _: Any, __: int) -> Reply:
    if reply[0] == SUBSCRIBED and type(reply[2]) is int:
        return reply
    if reply[0] == HAPPENED and len(reply) >= 5 and isinstance(reply[4], list) and not len(reply[4]) % 3:
        return reply
    raise ProtocolError(f"an answer of kind {reply[0]!r} that does not fit a subscription")
