"""State transfer: a node fetches the partitions that it lacks."""
