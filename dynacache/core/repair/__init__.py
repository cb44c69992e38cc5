"""Replica repair: hinted handoff, state transfer and Merkle anti-entropy.

``hints/`` delivers the writes that an owner missed while it was unreachable. ``transfer/`` copies whole partitions to
an owner that lacks them. ``anti_entropy/`` compares Merkle trees to find the differences that remain.
"""
