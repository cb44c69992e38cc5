"""Protocols other than the native one through which a node serves the cache."""
