"""The Redis listener: sockets and subscriptions around `dynacache.core.redis`."""
