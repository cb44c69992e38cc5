"""``CLIENT TRACKING``: invalidates the local caches of Redis clients."""
