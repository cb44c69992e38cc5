"""The compiled read and its loop. They are used only in the compiled build."""

from dynacache.common.extensions.loading import binary_folders

__path__[:0] = binary_folders(__name__)
