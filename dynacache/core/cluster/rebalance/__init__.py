"""Ring changes: joins, leaves and removals. The rules are in ``core.placement.ring_rules``."""
