"""Caching patterns without I/O: cache-aside, read-through, write-through and write-behind."""
