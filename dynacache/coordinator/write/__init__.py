"""Writes: versioning and replication, as coordinator and as replica."""

from dynacache.extensions.loading import binary_folders

__path__[:0] = binary_folders(__name__)
