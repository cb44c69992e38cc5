"""The cost of tag invalidation."""
