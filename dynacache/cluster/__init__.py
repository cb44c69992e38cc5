"""The cluster's shared state: membership, bootstrap, placement, rebalancing and metadata."""
