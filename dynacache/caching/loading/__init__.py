"""Cache-aside loads: lookups, leases, fills and the life cycle of a result."""
