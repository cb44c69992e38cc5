"""Replica repair: hinted handoff, state transfer and Merkle anti-entropy."""
