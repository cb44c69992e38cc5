"""The ``memory://`` transport: the registry and the clock of the nodes in `dynacache.server.in_process`."""
