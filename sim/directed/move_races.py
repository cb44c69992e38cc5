"""Scenarios in which Redis clients race: on a healthy cluster, in faults, and through planned handovers."""

from itertools import count
from typing import Final

from ..runner.run import Scenario
from ..scenario.draws import Draws
from ..workload.move_races import is_simultaneous, race, source_of
from ..workload.shared_keys import on_healthy_cluster
from .script import Script

_RACES: Final = 10
_CUT_S: Final = 1.5
_CRASH_S: Final = 6.0
_AWAY_S: Final = 2.0
_STEP_S: Final = 0.004
_AUDIT_S: Final = 11.0


def races_of_moves(seed: int = 1) -> Scenario:
    """The races around the crash begin a few milliseconds apart, so that it meets each step of a move."""
    script = Script.of(seed=seed, redis_per_s=1.0)
    script.between(_CUT_S, 1.5, ["n1"], ["n2"])
    script.fault(_CUT_S + 0.01, "reset", first="n1", second="n2")
    script.fault(_CRASH_S, "crash", node="n1", down_s=1.0)
    starts = [0.8 + index / 50 for index in range(_RACES)]
    starts += [_CUT_S + 0.05 + index / 20 for index in range(2 * _RACES)]
    starts += [_CRASH_S - index * script.options.delay_mean_s / 2 for index in range(3 * _RACES)]
    for index, move_s in enumerate(starts):
        script.operations += race(index, fill_s=0.3, move_s=round(move_s, 5), audit_s=_AUDIT_S)
    return script.scenario(_AUDIT_S + 1.0)


def races_in_a_pause(seed: int = 1) -> Scenario:
    """A late rival wins while the first is paused in the middle of its move."""
    script = Script.of(seed=seed, redis_per_s=1.0)
    script.fault(_CUT_S, "pause", node="n1", duration_s=2.5)
    for index in range(12 * _RACES):
        move_s = _CUT_S - index * script.options.delay_mean_s / 10
        script.operations += race(index, fill_s=0.3, move_s=round(move_s, 5), audit_s=_AUDIT_S)
    return script.scenario(_AUDIT_S + 1.0)


def races_in_a_drain(seed: int = 1) -> Scenario:
    """The sources' first owner is drained, and returns."""
    return _races_in_handovers(seed, "drain", duration_s=_AWAY_S)


def races_in_a_stop(seed: int = 1) -> Scenario:
    """The sources' first owner stops gracefully, and starts again."""
    return _races_in_handovers(seed, "stop", within_s=_AWAY_S / 2, down_s=_AWAY_S / 2)


def _races_in_handovers(seed: int, fault: str, **lengths_s: float) -> Scenario:
    """No rival uses the node that hands its keys over, so none may fail."""
    script = Script.of(seed=seed, nodes=4, redis_per_s=1.0, delay_mean_s=0.002)
    script.fault(_CUT_S, fault, node="n4", **lengths_s)
    indexes = (index for index in count() if script.owners(source_of(index).encode())[0] == "n4")
    starts = [at_s + step * _STEP_S for at_s in (_CUT_S - 0.02, _CUT_S + _AWAY_S - 0.02) for step in range(6 * _RACES)]
    for index, move_s in zip(filter(is_simultaneous, indexes), starts, strict=False):
        script.operations += race(index, fill_s=0.3, move_s=round(move_s, 5), audit_s=_AUDIT_S)
    return script.scenario(_AUDIT_S + 1.0)


def on_shared_keys(seed: int = 1) -> Scenario:
    """The healthy part of ``workload.shared_keys``."""
    script = Script.of(seed=seed, redis_per_s=1.0, shared_keys=True, delay_mean_s=0.002)
    script.operations += on_healthy_cluster(script.options, Draws(seed))
    return script.scenario()
