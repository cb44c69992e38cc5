"""Hit ratios of the eviction policies on request traces."""
