"""Merkle trees for anti-entropy: record hashes, the trees, their deferred updates and leaf listings."""
