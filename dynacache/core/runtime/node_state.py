"""Whether this node serves clients, and why not.

Each part of the node sets the input that it knows about, and the verdicts are computed at once. Requests and health
checks read only the verdicts, so they cannot disagree.

Lagging, warming and stale describe a replica's data. A node with such replicas serves, by asking the others.
"""

from typing import Any, TypeVar

import attrs

T = TypeVar("T")


def _changed(state: "NodeState", field: "attrs.Attribute[Any]", value: T) -> T:
    object.__setattr__(state, field.name, value)
    state.decide()
    return value


@attrs.define(eq=False)
class NodeState:
    """The inputs and the verdicts of one node."""

    is_ending: bool = attrs.field(default=False, on_setattr=_changed)
    """The process is about to exit."""
    why_replaced: str | None = attrs.field(default=None, on_setattr=_changed)
    """Set while a new cluster has replaced this one. It names the remedy."""
    is_drained: bool = attrs.field(default=False, on_setattr=_changed)
    clock_safe: bool = attrs.field(default=True, on_setattr=_changed)
    """The wall clock agrees with the peers' clocks. Otherwise the node does not act as a replica either."""
    is_starting: bool = attrs.field(default=False, on_setattr=_changed)
    """The node has not taken its keys back from its peers yet. Requests wait, or are forwarded."""
    knows_namespaces: bool = attrs.field(default=True, on_setattr=_changed)
    why_behind: str | None = attrs.field(default=None, on_setattr=_changed)
    """Set while the node cannot get those settings, because the cluster's hybrid time is ahead of its clock."""
    is_finishing_writes: bool = False
    """It is about to enter standby. Its clients stay until then, because the next owner may lack its last writes."""
    disk_failed: bool = False
    """The log cannot be written. The node serves, but its replica counts toward no write."""
    disk_is_slow: bool = False
    """The log's sync is overdue. The replica counts toward a write only after syncing it (``sync_waiters``)."""

    is_stopping: bool = attrs.field(init=False)
    """The node sends clients to other nodes, and forwards the requests of those that cannot move."""
    serves: bool = attrs.field(init=False)
    """No request is refused or forwarded because of this node's state."""
    why_not_ready: str | None = attrs.field(init=False)
    """Why health checks fail, or None if they pass."""

    def __attrs_post_init__(self) -> None:
        self.decide()

    def decide(self) -> None:
        """Compute the verdicts from the inputs."""
        is_replaced = self.why_replaced is not None
        self.is_stopping = self.is_ending or is_replaced or self.is_drained
        self.serves = self.clock_safe and self.knows_namespaces and not self.is_stopping
        reasons = (
            (self.is_ending, "the node is stopping"),
            (is_replaced, self.why_replaced),
            (self.is_drained, "the node is drained"),
            (not self.clock_safe, "the node's clock is in doubt"),
            (self.is_starting, "the node is taking over its keys from its peers"),
            (not self.knows_namespaces, self.why_behind or "the node has not received the namespace settings yet"),
        )
        self.why_not_ready = next((reason for applies, reason in reasons if applies), None)
