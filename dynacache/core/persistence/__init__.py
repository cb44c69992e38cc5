"""Persistence without I/O: the log, snapshots and recovery. The server and the simulator supply the disk."""
