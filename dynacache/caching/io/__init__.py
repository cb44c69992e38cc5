"""Runs the caching patterns of `dynacache.caching` on the two clients, and gives them their public form."""
