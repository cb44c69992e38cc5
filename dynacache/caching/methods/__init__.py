"""Makes a cached function in a class body bind like a method, together with its ``invalidate`` and ``key``."""
