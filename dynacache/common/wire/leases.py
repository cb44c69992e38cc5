"""The values with which a client asks for a loader's lease and gives it up."""

from typing import Final

# The last item of a GET's lease. A fraction claims it in that last share of a value's TTL.
CLAIM_IF_MISSING: Final = 0
CLAIM_ALWAYS: Final = 1
CLAIM_STALE: Final = 2
"""The caller can return the value meanwhile, so it is refused during any pause."""
CLAIM_FALLBACK: Final = 3
"""The caller can return the value only after a failure, so it is refused only during a pause that follows one."""

# The flags of a LEASE. Each lasts for the request's lease time.
SHARE: Final = 1
"""No value will be stored, so every client may load."""
PAUSE: Final = 2
"""Release the lease, and postpone the next refresh."""
FAILED: Final = 4
"""With `PAUSE`: the loader failed. Until the value is replaced, a `CLAIM_FALLBACK` gets ``META_REFRESH_FAILED``."""
