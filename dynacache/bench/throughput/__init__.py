"""Throughput and latency of GET and SET, compared with Redis."""
