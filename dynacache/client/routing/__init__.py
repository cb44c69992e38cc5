"""Chooses the node for each call, from the key's owners, their health and their load."""
