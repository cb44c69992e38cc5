"""Gossip membership and failure detection: SWIM with Lifeguard.

Start at ``core.py``, the state machine, and then read ``suspicion.py``.
"""
