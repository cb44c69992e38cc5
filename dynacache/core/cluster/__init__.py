"""How nodes form a cluster: gossip membership (SWIM), bootstrap and rebalancing.

Start at ``swim/core.py`` for which nodes are alive. `dynacache.common.placement` says which nodes own a key.
"""
