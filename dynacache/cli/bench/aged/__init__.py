"""`dynacache bench --aged`: a cache that has long been full."""
