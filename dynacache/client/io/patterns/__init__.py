"""Runs the caching patterns of `dynacache.patterns` on the two clients, and gives them their public form."""
