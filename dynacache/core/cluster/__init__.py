"""The cluster's shared state: gossip membership (SWIM), bootstrap, placement, rebalancing and metadata.

Start at ``swim/core.py`` for which nodes are alive, and at ``placement/`` for which nodes own a key.
"""
