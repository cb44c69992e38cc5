"""Scenarios in which Redis clients race: on a healthy cluster, across a broken link, in a crash and in a pause."""

from typing import Final

from ..runner.run import Scenario
from ..scenario.draws import Draws
from ..workload.move_races import race
from ..workload.shared_keys import on_healthy_cluster
from .script import Script

_RACES: Final = 10
_CUT_S: Final = 1.5
_CRASH_S: Final = 6.0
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


def on_shared_keys(seed: int = 1) -> Scenario:
    """The healthy part of ``workload.shared_keys``."""
    script = Script.of(seed=seed, redis_per_s=1.0, shared_keys=True, delay_mean_s=0.002)
    script.operations += on_healthy_cluster(script.options, Draws(seed))
    return script.scenario()
