"""Planted bugs in leases and loads. Each scenario holds without its bug, and violates I13 with it."""

from collections.abc import Callable
from typing import Any

import attrs

from dynacache.caching.loading import load
from dynacache.core.coordinator.dispatch import plain_fills
from dynacache.core.coordinator.read.leases import Leases
from dynacache.core.coordinator.request.forward import Forwarder
from sim.checkers.i13_loaders import SETTLED_S
from sim.directed.script import Script
from sim.recording.history import OperationKind
from sim.runner.run import Scenario
from sim.workload.loads import LEASE_S, MAX_WAIT_S, loader_names
from tests.sim.planted.bug import Bug, Patch

_KEY = b"loaded0"


def _load(script: Script, at_s: float, host: int, **about: Any) -> None:
    script.at(at_s, OperationKind.LOAD, key=b"", client=host, load_key=_KEY, **about)


def _two_callers(after_s: float, duration_s: float = 6.0, **first: Any) -> Scenario:
    script = Script.of(loads_per_s=1.0)
    _load(script, 1.0, 0, load_s=3 * LEASE_S, **first)
    _load(script, 1.0 + after_s, 1, load_s=0.1)
    return script.scenario(duration_s)


def _overtaken() -> Scenario:
    script = Script.of(loads_per_s=1.0)
    _load(script, 1.0, 0, load_s=1.0)
    _load(script, 1.5, 1)
    _load(script, 2.5, 2, load_s=0.1)
    return script.scenario(4.0)


def _side_without_owners() -> Scenario:
    """The loaders reach only the two fallback nodes, each of them another one."""
    script = Script.of(nodes=5, loads_per_s=1.0)
    owners, end_s = list(script.owners(_KEY)), SETTLED_S + 27.0
    script.part(0.5, end_s, owners)
    others = [f"n{number}" for number in range(1, 6) if f"n{number}" not in owners]
    for host, name in enumerate(loader_names(script.options)[:2]):
        script.cut(0.5, end_s, [name], [*owners, others[host]])
        for at_s in range(1, int(SETTLED_S), 3):  # the client learns which nodes it reaches
            script.at(at_s, OperationKind.LOAD, key=b"", client=host, load_key=b"other", load_s=0.0)
        _load(script, SETTLED_S + 12.0 + host, host, load_s=8.0)  # when the links to the owners have closed
    return script.scenario(end_s)


def _never_expiring(original: Callable[..., bytes]) -> Callable[..., bytes]:
    return lambda self, number, holder, lease_ms: original(self, number, holder, lease_ms * 1000)


def _without_token(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda *given: original(*given[:-1], attrs.evolve(given[-1], token=None))


def _as_of_now(original: Callable[..., Any]) -> Callable[..., Any]:
    def admit(self: plain_fills.PlainFills, *given: Any) -> Any:
        fill = original(self, *given)
        return fill and attrs.evolve(fill, time=self.local.turn.timestamp(), context=None)

    return admit


def _owners_only(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda self, partition, hops, has_lease=False: original(self, partition, hops)


def _to_everyone(original: Callable[..., bytes]) -> Callable[..., bytes]:
    def take(self: Leases, number: int, holder: bytes, lease_ms: int) -> bytes:
        self.held.pop(number, None)
        return original(self, number, holder, lease_ms)

    return take


def _has_loads(scenario: Scenario) -> bool:
    return bool(scenario.options.loads_per_s)


BUGS = tuple(attrs.evolve(bug, needs=_has_loads) for bug in (
    Bug(
        "every caller gets the lease", "I13", "a node grants a lease that another caller holds",
        (Patch(Leases, "_take", _to_everyone),), lambda: _two_callers(0.2),
    ),
    Bug(
        "a lease is not renewed", "I13", "a loader that takes longer than the lease time loses its lease",
        (Patch(load, "keep_renewed", lambda _: lambda runtime, lease: None),), lambda: _two_callers(2 * LEASE_S),
    ),
    Bug(
        "a lease outlives its holder", "I13", "nobody takes over from a loader that has died",
        (Patch(Leases, "_take", _never_expiring),), lambda: _two_callers(0.2, MAX_WAIT_S + 5.0, ending="dies"),
    ),
    Bug(
        "a load is stored without its token", "I13", "a result is stored although its key was deleted during the load",
        (Patch(load, "fill_of", _without_token),), _overtaken,
    ),
    Bug(
        "the plain write ignores a fill's token", "I13", "a loader's result overwrites a delete that followed its miss",
        (Patch(plain_fills, "may_fill", lambda _: lambda *_: True), Patch(plain_fills.PlainFills, "admit", _as_of_now)),
        _overtaken,
    ),
    Bug(
        "every fallback node grants leases", "I13", "a side without an owner of the key runs a loader for each node",
        (Patch(Forwarder, "earlier_owners", _owners_only),), _side_without_owners,
    ),
))  # fmt: skip
"""Bugs in loads."""
