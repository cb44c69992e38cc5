"""`dynacache bench --capacity`: the nodes that a request rate needs, and the latency of hits."""
