"""Tools that are built on the simulator."""
