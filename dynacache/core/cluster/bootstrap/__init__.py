"""How a starting node finds its cluster, or founds one with others."""
