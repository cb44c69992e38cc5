"""Merkle trees for anti-entropy: record hashes, the trees, their deferred updates and leaf listings.

Start at ``trees.py``. ``dynacache.core.repair.anti_entropy`` compares the trees and repairs the differences.
"""

from dynacache.common.extensions.loading import binary_folders

__path__[:0] = binary_folders(__name__)
