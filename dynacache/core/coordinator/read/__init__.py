"""Reads: quorum reads, read repair, sessions and scans."""
