"""Scans, counts and exports of a namespace's keys. Start at ``scanner``."""
