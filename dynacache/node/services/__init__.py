"""What a node runs beside the request path."""

from dynacache.extensions.loading import binary_folders

__path__[:0] = binary_folders(__name__)
