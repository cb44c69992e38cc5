"""What a client knows about the health of each node and of the cluster. `client.io.pinger` does the I/O."""
