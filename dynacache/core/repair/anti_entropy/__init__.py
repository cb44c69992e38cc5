"""Anti-entropy: owners compare the Merkle trees of their replicas, and repair the differences.

Start at ``core.py``, and then read ``session.py``. The trees are in ``dynacache.core.storage.merkle``.
"""
