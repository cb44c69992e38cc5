"""How long clients and nodes wait for a node.

A node starts a write only within the request's timeout. If the write cannot be repeated, its caller must still be
waiting for the result, or a pop would lose its job. So the caller waits longer, for clock skew and for the reply.
"""

from typing import Final

SILENCE_S: Final = 1.0
"""A node that answers no ping for this long is silent. A script can keep a healthy one from answering until then."""
LINK_SILENCE_LIMIT_S: Final = 8.0
"""A node closes its link to a peer when data on it stays unacknowledged for this long."""
AGE_SLACK_MS: Final = 250
"""A request this young is never late, because a client only estimates the node's time."""
MARGIN_LIMIT_MS: Final = 750
"""The margin is a quarter of the caller's wait, up to this."""


def without_margin_ms(wait_ms: int) -> int:
    """Return the timeout for a write that cannot be repeated, whose caller waits this long."""
    return wait_ms - min(wait_ms // 4, MARGIN_LIMIT_MS)


def with_margin_ms(timeout_ms: int) -> int:
    """Return how long to wait for a write with this timeout."""
    return timeout_ms + min(timeout_ms // 3, MARGIN_LIMIT_MS)
