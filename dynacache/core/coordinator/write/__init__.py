"""Writes: replication to a sloppy quorum with hinted handoff, as coordinator and as replica.

Start at ``quorum.py`` for the rule, and ``write.py`` for the counting. A write enters at ``writer.py``, is sent by
``group.py`` and arrives at ``replica.py``. ``missed.py`` handles the owners that it does not reach. ``votes.py`` is
the replica's part in a write that must have one winner.
"""

from dynacache.common.extensions.loading import binary_folders

__path__[:0] = binary_folders(__name__)
