"""Handles for collections and counters: one class for each data type."""
