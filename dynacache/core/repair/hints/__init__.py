"""Hinted handoff: writes kept for unreachable owners, and their delivery.

A *hint* is a write together with the owner that missed it. A fallback node of the sloppy quorum keeps it, or else the
coordinator does (``dynacache.core.coordinator.write.missed``). Start at ``store.py``, which holds the hints, and then
read ``replay.py``, which delivers them when the owner returns.
"""
