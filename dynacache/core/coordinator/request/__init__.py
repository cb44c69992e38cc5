"""A request before it runs: parsing, per-key ordering, routing and forwarding."""
