"""Operator commands, called directly on a node between two turns.

They bypass the network, so that ring changes can be tested under any fault. The admin protocol has its own tests.
"""

from collections.abc import Callable

import attrs

from dynacache.core.events import Effects
from dynacache.core.node import Node
from dynacache.errors import InvalidRequest

from .machine import Machine


def command(machine: Machine, what: Callable[[Node], None]) -> bool:
    """Run a command on a machine's node. Return False if the node is down, paused or stopping, or refuses."""
    process = machine.process
    if process is None or process.node is None or machine.paused or process.node.turn.state.is_ending:
        return False
    machine.end_call()
    process.node.turn.effects = effects = Effects()
    try:
        what(process.node)
    except InvalidRequest:
        return False
    machine._perform(process, effects)
    machine._soon()
    return True


def wants_to_join(machine: Machine) -> None:
    """From its next start on, a process of this machine takes a place where it has none."""
    machine.config = attrs.evolve(machine.config, cluster=attrs.evolve(machine.config.cluster, join=True))
