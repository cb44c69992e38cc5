"""The entry point of every request: validation, per-key ordering and forwarding."""
