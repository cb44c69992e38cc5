"""Measures the tables of the manual."""
