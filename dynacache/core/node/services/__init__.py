"""What a node runs beside the request path."""

from dynacache.common.extensions.loading import binary_folders

__path__[:0] = binary_folders(__name__)
