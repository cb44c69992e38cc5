"""A scenario in which many connections wait for one slow node."""

from ..runner.run import Scenario
from ..workload import crowds
from .script import Script


def crowd_at_a_slow_node(seed: int = 1, fault: str = "delay", nodes: int = 3) -> Scenario:
    """Return the scenario of ``workload.crowds``, with one of its faults."""
    script = Script.of(seed=seed, nodes=nodes, partition_count=16, pacing_credit=4, redis_per_s=1.0)
    script.operations += crowds.connections(script.options)
    script.faults.append(crowds.fault(fault))
    return script.scenario(crowds.DURATION_S)
