"""Eviction: which entries go when memory is full, and what is remembered of them.

``evictor`` removes victims. ``groups`` decides which namespace gives one up, and its ``policy`` picks the entry:
``s3fifo`` (s3fifo, lfu) or ``sampling`` (lru, ttl, random). Victims depend only on the operations and the random seed.
``ghosts``, ``watermarks`` and ``miss_reasons`` remember what was removed.
"""

from dynacache.common.extensions.loading import binary_folders

__path__[:0] = binary_folders(__name__)
