"""Placement: pure functions from keys to partitions, and from the member table to their owners."""
