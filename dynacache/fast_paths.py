"""The switch for fast paths that stand inside a function.

A fast path handles the usual case of the code after it, with the same result. Tests turn them off to compare the two.
"""

enabled = True
