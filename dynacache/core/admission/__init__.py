"""Admission control: decides when the requests of clients reach the node, by their memory and by their work."""
