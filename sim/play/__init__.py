"""Plays a scenario that a user has written, and reports what its clients saw."""
