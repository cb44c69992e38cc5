"""Converts keys, values, collection members and tags to and from their stored bytes."""
