"""Versioning: the hybrid clock, dotted version vectors, and the packed record that is stored and sent."""
