"""Versioning: vector clocks (dotted version vectors), the hybrid logical clock, and the format of records.

Start at ``kernel.py`` for the rules, and then read ``hybrid_clock.py``. ``ttl_changes.py`` says which of two TTLs
wins. ``layout.py`` has the packed record that is stored and sent.
"""

from dynacache.common.extensions.loading import binary_folders

__path__[:0] = binary_folders(__name__)
