"""Quorum bookkeeping: routes, links, tallies and deadlines."""
