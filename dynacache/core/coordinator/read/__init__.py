"""Reads: quorum reads, read repair and sessions."""
