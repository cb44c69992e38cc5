"""Hinted handoff: writes kept for unreachable owners, and their delivery."""
