"""The client. Only ``client.io`` does I/O; the simulator runs the rest unchanged."""
