"""The coordinator's half of the direct write: plain sets that are stored and replicated between two turns."""

from dynacache.extensions.loading import binary_folders

__path__[:0] = binary_folders(__name__)
