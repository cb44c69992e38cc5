"""Runs the ordinary client against a simulated cluster, for the pytest fixture and for scenario files."""
