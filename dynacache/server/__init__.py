"""The Trio shell of a node: sockets, signals, settings, logs and process memory."""
