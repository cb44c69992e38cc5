"""Connects the three kinds of subscription to a node: key events, channels and the change log of near caches."""

from typing import Any, Final

import attrs

from dynacache.common.wire.messages import EVENTS, LISTEN, PUBLISH, SUBSCRIBE, TRACK, UNSUBSCRIBE
from dynacache.common.wire.patterns import literal_prefix
from dynacache.common.wire.positions import SUBSCRIPTION_AT
from dynacache.core.coordinator.dispatch.dispatcher import Handler
from dynacache.core.coordinator.push.change_log import ChangeLog
from dynacache.core.coordinator.push.channels import Channels
from dynacache.core.coordinator.push.key_events import KeyEvents
from dynacache.core.coordinator.push.notifications import Notifier
from dynacache.core.coordinator.push.subscriptions import Subscriptions
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.events import ConnectionId, Message
from dynacache.core.metadata.catalogue import Catalogue
from dynacache.core.metadata.namespaces import Namespaces
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.turn import Turn
from dynacache.core.security.grants import Grant
from dynacache.core.storage.changes import Cause
from dynacache.core.storage.engine import Engine

_REAP: Final = Cause.REAP


@attrs.define(eq=False)
class Push:
    """The subscriptions of one node."""

    turn: Turn
    cluster: ClusterView
    engine: Engine
    catalogue: Catalogue
    namespaces: Namespaces
    key_events: KeyEvents
    channels: Channels = attrs.field(init=False)
    changes: ChangeLog = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self.channels = Channels(self.turn)
        self.changes = ChangeLog(self.turn, self.cluster, self._listen)
        self.catalogue.listeners.append(self.changes.catalogue_changed)
        self.namespaces.changed.append(Notifier(self.namespaces, self.key_events, self.channels).settings_changed)

    def client_handlers(self) -> dict[int, Handler]:
        """Return the dispatcher's handlers."""
        return {
            SUBSCRIBE: self.key_events.subscribe,
            PUBLISH: self.channels.publish,
            LISTEN: self.channels.listen,
            TRACK: self.changes.track,
            EVENTS: self._poll,
            UNSUBSCRIBE: self._unsubscribe,
        }

    def is_within(self, grant: Grant, number: int) -> bool:
        """Return whether a limited token covers all that the subscriptions with this number deliver."""
        events = self.key_events.subscriptions.get(number)
        if events is not None and not grant.covers(events.prefix):
            return False
        listener = self.channels.subscriptions.get(number)
        if listener is not None:
            if listener.is_notified:
                return False
            prefixes = list(listener.channels)
            prefixes += [(namespace, literal_prefix(pattern)) for namespace, pattern in listener.patterns]
            if not all(grant.allows(namespace.encode(), prefix) for namespace, prefix in prefixes):
                return False
        near_cache = self.changes.subscriptions.get(number)
        return near_cache is None or near_cache.log.grant == grant

    def tick(self) -> None:
        """Answer the polls that have timed out, and close idle subscriptions."""
        for kind in self._kinds():
            kind.tick()

    def disconnected(self, connection: ConnectionId) -> None:
        """Detach the subscriptions of a closed connection."""
        for kind in self._kinds():
            kind.disconnected(connection)

    def statistics(self) -> dict[str, int]:
        """Return counters and gauges by name."""
        return {
            "channel_subscriptions": len(self.channels),
            "messages_published": self.channels.published,
            "messages_dropped": self.channels.dropped,
            "near_caches": len(self.changes),
        }

    def _poll(self, ticket: Ticket) -> None:
        self._kind_of(ticket.message).poll(ticket)

    def _unsubscribe(self, ticket: Ticket) -> None:
        self._kind_of(ticket.message).unsubscribe(ticket)

    def _kinds(self) -> tuple[Subscriptions[Any], ...]:
        return self.key_events, self.channels, self.changes

    def _kind_of(self, message: Message) -> Subscriptions[Any]:
        """Return the kind of subscription that a request names. Any kind can answer for an unknown one."""
        number = message[SUBSCRIPTION_AT]
        for kind in self._kinds():
            if type(number) is int and number in kind.subscriptions:
                return kind
        return self.key_events

    def _listen(self, is_on: bool) -> None:
        self.engine.store.listen("near caches", self._changed if is_on else None)

    def _changed(self, partition: int, key: bytes, before: bytes | None, after: bytes | None, cause: Cause) -> None:
        if cause is not _REAP:
            self.changes.key_changed(key, before, after)
