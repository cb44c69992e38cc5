"""Directed scenarios, whose operations and faults are written out so that they reach a rare branch."""
