"""Eviction: which entries go when memory is full, and what is remembered of them.

``evictor`` removes victims. ``groups`` decides which namespace gives one up, and its ``policy`` picks the entry:
``queues`` (s3fifo, lfu), ``recency`` (lru) or ``drawing`` (ttl, random), built on the queues in ``lines``. Victims
depend only on the operations and the random seed. ``ghosts``, ``watermarks`` and ``gone`` remember what was removed.

A policy that covers the *whole* store can use the tables' insertion order and costs 2 bytes per entry. A policy for one
namespace needs its own queues of keys.
"""
