"""The request path of a node, as coordinator and as replica. A request enters at ``dispatch.dispatcher``.

The *coordinator* is the node that serves a request by asking the key's replicas. ``write/quorum.py`` explains sloppy
quorums and hinted handoff, and ``read/`` has quorum reads and read repair.
"""
