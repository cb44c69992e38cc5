"""Replicated metadata that every node holds: namespace settings and invalidations."""
