"""The keys and tags of a cached function's calls."""
