"""One node of the cluster. ``core`` builds its parts and drives them, one turn per call."""

from dynacache.node.core import Node

__all__ = ["Node"]
