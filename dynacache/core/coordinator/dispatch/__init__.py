"""The entry point of every request."""
