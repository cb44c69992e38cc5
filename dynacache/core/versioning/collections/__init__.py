"""The members, pages and deltas of collections."""

from dynacache.common.extensions.loading import binary_folders

__path__[:0] = binary_folders(__name__)
