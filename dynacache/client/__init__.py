"""The client. Everything outside `dynacache.client.io` is free of I/O and also runs in the simulator."""
