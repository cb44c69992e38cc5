"""Reads and writes that a node makes by itself: for anti-entropy, eviction, sliding TTLs and long clocks."""
