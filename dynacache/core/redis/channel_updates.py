"""Decides which channels of a Redis subscriber each other node must be sent.

Celery subscribes to a channel for every task, so sending the whole list each time would take quadratic time. A node
that has confirmed a whole list is sent only the channels that changed since its last confirmation. An update states
whether each of them is subscribed now, so the next one makes up for one that was lost.
"""

from collections.abc import Collection, Hashable, Iterable
from typing import NamedTuple

import attrs


@attrs.define(eq=False)
class _Replica:
    """What one node knows."""

    has_list: bool = False
    unconfirmed: dict[bytes, int] = attrs.field(factory=dict)
    """The channels that it may have wrong, each with the number of its latest change."""


class ChannelUpdate(NamedTuple):
    """The fields of one ``LISTEN``. Without ``removed``, ``channels`` is the whole list."""

    channels: list[bytes]
    removed: list[bytes] | None
    replica: _Replica
    change_count: int

    def confirm(self) -> None:
        """Record that the node has applied it."""
        replica = self.replica
        replica.has_list = True
        replica.unconfirmed = {name: at for name, at in replica.unconfirmed.items() if at > self.change_count}


@attrs.define(eq=False)
class ChannelUpdates:
    """The updates of one subscription. Each node must get its own in order."""

    _replicas: dict[Hashable, _Replica] = attrs.field(factory=dict)
    _change_count: int = 0

    def changed(self, names: Iterable[bytes], subscribed_count: int) -> None:
        """Note that channels were added or removed. Forget a node for which the whole list is shorter."""
        self._change_count += 1
        changes = dict.fromkeys(names, self._change_count)
        for node, replica in list(self._replicas.items()):
            replica.unconfirmed |= changes
            if len(replica.unconfirmed) > subscribed_count:
                del self._replicas[node]

    def update_for(self, node: Hashable, subscribed: Collection[bytes], *, is_whole: bool) -> ChannelUpdate:
        """Return what brings a node up to date. ``is_whole``: it has lost the subscription, or takes only lists."""
        if is_whole or node not in self._replicas:
            self._replicas[node] = _Replica()
        replica = self._replicas[node]
        if not replica.has_list:
            return ChannelUpdate(list(subscribed), None, replica, self._change_count)
        added = [name for name in replica.unconfirmed if name in subscribed]
        removed = [name for name in replica.unconfirmed if name not in subscribed]
        return ChannelUpdate(added, removed, replica, self._change_count)
