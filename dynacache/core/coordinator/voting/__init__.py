"""Gives a write that depends on what its keys hold one winner, by a vote of their owners. Start at ``proposals``."""
