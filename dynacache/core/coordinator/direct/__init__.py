"""The coordinator's half of the direct write: plain sets, deletes and additions, which travel in flights."""

from dynacache.common.extensions.loading import binary_folders

__path__[:0] = binary_folders(__name__)
