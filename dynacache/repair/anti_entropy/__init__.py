"""Merkle anti-entropy: owners compare their replicas and repair the differences."""
