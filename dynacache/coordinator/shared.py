"""Forwards the former names of a node's state to the objects that hold it now."""

from typing import Any

__all__ = ["Shared"]

_PARTS = {
    "turn": "clock now_s now_ms wall_ms clock_safe effects counters sliding misses fail note",
    "cluster": "node_id links routes partition_shift digest is_lagging",
    "in_flight": "pending deadlines attention settings",
    "local": "store hints issuer stale_after_ms orders long_clocks merge not_superseded incomplete_answer",
}
_MOVED = {name: (part, name) for part, names in _PARTS.items() for name in names.split()} | {
    "cluster_version": ("cluster", "version"),
    "fill_lifetime_ms": ("fill_limits", "lifetime_ms"),
    "founded_ms": ("fill_limits", "founded_ms"),
    "new_request": ("in_flight", "add"),
}
_RENAMED = {"catalogue_port": "catalogue_sync"}


class Shared:
    """A view of one node."""

    def __init__(self, node: Any) -> None:
        self.__dict__["_node"] = node

    def __getattr__(self, name: str) -> Any:
        if name in _MOVED:
            return getattr(getattr(self._node, _MOVED[name][0]), _MOVED[name][1])
        return getattr(self._node, _RENAMED.get(name, name))

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(getattr(self._node, _MOVED[name][0]), _MOVED[name][1], value)
