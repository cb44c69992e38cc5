"""Measurements and models that run on the simulator: membership, capacity, staleness and speed."""
