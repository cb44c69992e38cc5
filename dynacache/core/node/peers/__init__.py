"""The other nodes: membership, protocol versions and requests to them."""
