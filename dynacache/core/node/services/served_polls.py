"""The requests of subscribers that a node serves although it refuses other native requests."""

from dynacache.common.wire.messages import EVENTS, LISTEN, UNSUBSCRIBE
from dynacache.common.wire.requests import field_of
from dynacache.core.events import Message
from dynacache.core.node.services.push import Push


def is_from_listener(push: Push, message: Message) -> bool:
    """Return whether an unchecked request belongs to a subscription that must go on.

    Redis listeners follow the changes in every state, because peers still read from here. Subscribers of channels stay
    at a drained node, because its Redis and HTTP clients still publish here. They also fetch the last messages of a
    node that is about to exit.
    """
    if push.changes.is_from_listener(message):
        return True
    state = push.turn.state
    return (state.is_drained or state.is_ending) and _is_about_channels(push, message)


def _is_about_channels(push: Push, message: Message) -> bool:
    """An unknown subscription counts too, so that its client learns that it must subscribe again."""
    kind, *_ = message
    if kind not in (EVENTS, UNSUBSCRIBE):
        return bool(kind == LISTEN)
    number = field_of(message, "subscription")
    return type(number) is int and not (number in push.key_events.subscriptions or number in push.changes.subscriptions)
