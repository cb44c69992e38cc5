"""Writes: versioning, replication in groups, and atomic batches."""
