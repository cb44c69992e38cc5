"""Read-modify-write operations: conditional writes, counters and collections."""
