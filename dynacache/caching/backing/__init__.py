"""Read-through, write-through and write-behind in front of a database."""
