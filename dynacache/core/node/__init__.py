"""One node of the cluster. ``core`` builds its parts and drives them, one turn per call."""

from dynacache.core.node.core import Node

__all__ = ["Node"]
