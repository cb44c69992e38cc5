"""Savepoints around a loader whose error may be hidden, so that its failure cannot cost the caller's commit."""
