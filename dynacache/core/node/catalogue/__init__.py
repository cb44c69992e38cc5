"""The catalogue of namespace settings and invalidation markers, and its replication."""
