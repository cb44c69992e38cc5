"""The client's I/O shells, and what they share."""
