"""Removal by time: the expiry wheel, the expirer, and the reaping of tombstones."""

from dynacache.common.extensions.loading import binary_folders

__path__[:0] = binary_folders(__name__)
