"""The part of backups that nodes and tools share. It does no I/O."""
