"""Runs the caching patterns of `dynacache.client.patterns` on the two clients, and gives them their public form."""
