"""Ring changes: joins, leaves and removals. The rules are in ``cluster.placement.ring_rules``."""
