"""`dynacache demo`: a scripted node failure under load, and a local cluster to break by hand."""
