"""Ring changes: joins, leaves and removals. The rules are in ``common.placement.ring_rules``."""
