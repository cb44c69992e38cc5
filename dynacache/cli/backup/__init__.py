"""Backup, restore and import from Redis. They run in the CLI, as clients; nodes use only ``core.backup``."""
