"""Shortcuts that serve common requests between two turns, with the results that a turn would give.

Start at ``reads`` and ``writes``. The general path is in ``core.coordinator``.
"""

from dynacache.common.extensions.loading import binary_folders

__path__[:0] = binary_folders(__name__)
