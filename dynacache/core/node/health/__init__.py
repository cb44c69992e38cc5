"""The node's own condition: its clock, lag, memory and shutdown."""
