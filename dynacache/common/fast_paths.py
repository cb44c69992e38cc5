"""The switch for inline fast paths.

A fast path handles the usual case of the code after it, with the same result. Tests turn them off to compare the
two.
"""

enabled = True
