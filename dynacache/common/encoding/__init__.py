"""Converts keys, values and collection members to and from their stored bytes."""
