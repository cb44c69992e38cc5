"""Removal by time: the expiry wheel, the expirer, and the reaping of tombstones."""
