"""Memory overhead per entry, and adherence to the memory limit."""
