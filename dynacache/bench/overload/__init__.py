"""`dynacache bench --overload`: a spike of writes, beside Redis."""
