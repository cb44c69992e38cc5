"""`serve --workers`: several nodes on one machine, each in its own process."""
