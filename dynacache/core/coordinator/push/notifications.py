"""Keyspace notifications: key events that are published to Redis clients as messages.

One node reports each key event, and a subscriber listens at every node. So that node publishes the event to its own
subscribers, and each of them receives it once. The Redis listener leaves out the keys that a token may not read.
"""

import attrs

from dynacache.common.namespaces.names import DEFAULT, ZERO, split
from dynacache.common.namespaces.notifications import notifications_of, notifying_namespace
from dynacache.core.coordinator.push.channels import Channels
from dynacache.core.coordinator.push.key_events import KeyEvents
from dynacache.core.metadata.namespaces import Namespaces


@attrs.define(eq=False)
class Notifier:
    """Follows a node's key events while some namespace has notifications on."""

    namespaces: Namespaces
    key_events: KeyEvents
    channels: Channels
    _flags: dict[str, str] = attrs.field(factory=dict, init=False)
    """The setting of each namespace that has it."""

    def settings_changed(self, namespace: str) -> None:
        """Start or stop the notifications of a namespace."""
        was_on = bool(self._flags)
        if flags := self.namespaces.named(namespace).notify_keyspace_events:
            self._flags[namespace] = flags
        else:
            self._flags.pop(namespace, None)
        if bool(self._flags) != was_on:
            self.key_events.follow_removals(self._publish if self._flags else None)

    def _publish(self, change: int, qualified: bytes) -> None:
        if not self.channels.subscriptions:
            return
        namespace, key = split(qualified)
        if namespace in (DEFAULT, ZERO) and namespace != self.namespaces.database_zero:
            return  # no database selects it
        notifying = notifying_namespace(namespace)
        for channel, message in notifications_of(self._flags.get(notifying, ""), change, namespace, key):
            self.channels.notify(notifying, channel, message)
