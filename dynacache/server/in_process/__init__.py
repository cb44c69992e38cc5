"""The node of a ``memory://`` client, which runs inside the application's process."""
