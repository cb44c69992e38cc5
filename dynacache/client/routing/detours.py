"""Reaches a member through the configured addresses when its own cannot be reached, as behind a load balancer.

A load balancer picks the node, so the client connects again until the wanted one answers. Everything above a connection
then works unchanged, including subscriptions, which need every node.

The first connection that reaches a member either way decides how later ones are made. Until then, a member's own
address gets a short time, so that the detour fits into the same attempt.
"""

from collections import deque
from typing import Final

import attrs

from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.client.routing.router import Router
from dynacache.common.parsing import Address

DIRECT_SHARE: Final = 0.3
"""The share of the connect timeout for a member's own address. A handshake takes three round trips anyway."""
TRIES_PER_MEMBER: Final = 8
"""A random balancer misses a node this often once in 3,000 searches. One that seems down gets a single round."""
JITTER_S: Final = 0.004
"""Searches that ran in step would each get the same node from a round-robin balancer every time."""
NO_ADDRESS: Final = "no given address leads to this node, so if it runs, add one that does"


@attrs.define(eq=False)
class Detour:
    """One connection's search for a member."""

    node_id: str
    addresses: deque[Address]
    tries_left: int
    is_taken: bool = False
    """The member's own address has been given up."""
    problem: str = ""
    """Why it was."""
    has_met_others: bool = False
    """A configured address has led to another member."""
    has_dead_end: bool = False
    """A configured address has accepted no connection. It may be this member's."""

    @classmethod
    def to(cls, endpoint: Endpoint, router: Router) -> "Detour | None":
        """Return the detour to an endpoint, or None if there is none or members are known to be reachable."""
        if router.is_direct or endpoint.node_id is None or endpoint in router.seeds:
            return None
        addresses = deque(seed.address for seed in router.seeds if not router.is_advertised(seed.address))
        rounds = TRIES_PER_MEMBER if endpoint.alive and not endpoint.failures else 1
        return cls(endpoint.node_id, addresses, rounds * len(router.nodes)) if addresses else None

    @property
    def lacks_address(self) -> bool:
        """Whether the search is over, and every configured address has led to another member."""
        return not self.tries_left and self.has_met_others and not self.has_dead_end

    def why_failed(self, last_problem: str) -> str:
        """Return why the member was not reached."""
        problem = self.problem or last_problem
        if self.lacks_address:
            return f"{problem}; {NO_ADDRESS}"
        return problem

    def next_address(self, is_reachable: bool) -> Address | None:
        """Return where to connect next, or None to give up. Pass whether the last address accepted the connection."""
        if self.is_taken and not is_reachable:
            self.addresses.pop()
            self.has_dead_end = True
        if not self.addresses or not self.tries_left:
            return None
        self.is_taken = True
        self.tries_left -= 1
        self.addresses.rotate(-1)
        return self.addresses[-1]
