"""A scenario in which shoppers share carts: on a healthy cluster, on both sides of a partition, and through a crash."""

from typing import Final

from ..faults.draw import node_names
from ..runner.run import Scenario
from ..scenario.draws import Draws
from ..workload import carts
from .script import Script

_SHOPPING_S: Final = 24.0
_AUDIT_S: Final = 34.0


def shared_carts(seed: int = 1) -> Scenario:
    """The seed chooses the sides and the nodes that fail. Some carts have no owner on the small side."""
    script = Script.of(seed=seed, nodes=5, hint_settle_s=1.0)
    stream = Draws(seed).stream("cart faults")
    nodes = stream.sample(node_names(script.options), script.options.nodes)
    script.fault(2.0, "pause", node=stream.choice(nodes), duration_s=1.5)
    script.fault(5.0, "partition", sides=[[*nodes[:2], "client0"], [*nodes[2:], "client1"]], duration_s=10.0)
    script.fault(21.0, "crash", node=stream.choice(nodes), down_s=1.0)
    script.operations += carts.draw(script.options, until_s=_SHOPPING_S, audit_s=_AUDIT_S)
    return script.scenario(_AUDIT_S + 1.0)
