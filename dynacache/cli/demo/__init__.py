"""`dynacache demo`: a local cluster under load, with a node failure and a check of every acknowledged write."""
