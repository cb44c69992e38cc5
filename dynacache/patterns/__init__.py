"""Keeps `dynacache.patterns.stores` importable. The caching patterns are in `dynacache.client.patterns`."""
