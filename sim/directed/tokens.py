"""A scenario in which clients race to delete one-time tokens (I36)."""

from typing import Final

from dynacache.types import Level

from ..checkers.i36_tokens import PREFIX
from ..recording.history import OperationKind
from ..runner.run import Scenario
from .promotions import steady
from .script import Script

_CLIENTS: Final = 4
_NATIVE: Final = 2
"""The first native client. Those before it use HTTP."""
_RACES: Final = 8
_FILLERS: Final = 150


def token_races(seed: int) -> Scenario:
    """Native and HTTP clients delete tokens in full stores, on three nodes or on five.

    The first owner has missed the last two tokens, and does not know that yet.
    """
    full = {"storage_limit_bytes": 160_000, "ghost_share": 0.01, "eviction": "lru", "value_bytes_maximum": 3_000}
    script = steady(seed, nodes=3 if seed % 2 else 5, clients=_CLIENTS, http_clients=_NATIVE, **full)
    for number in range(_FILLERS):
        script.set(2.1 + number / 200, key=b"filler%d" % number, size=3_000, client=_NATIVE, plain=True)
    owners = script.owners()
    *held, missed, missed_in_bulk = script.keys_of(owners, _RACES + 2, PREFIX)
    for step, key in enumerate(held):
        script.set(4.0 + step / 4, key=key, plain=True)
        _race(script, 4.1 + step / 4, key, step)

    script.fault(7.0, "cut", sources=[owners[1]], targets=[owners[0]], duration_s=0.4)
    for key in (missed, missed_in_bulk):
        script.set(7.02, key=key, level=Level.ONE.value, owner=1, client=_NATIVE)
    script.at(7.05, OperationKind.DELETE, missed_in_bulk, _NATIVE, many=True)
    script.at(7.1, OperationKind.DELETE, missed, _NATIVE)
    script.set(7.15, key=missed_in_bulk, client=_NATIVE, plain=True)
    for key in (*held, missed, missed_in_bulk):
        script.get(9.0, key=key, client=_NATIVE, level=Level.ALL.value)
    return script.scenario(10.0)


def _race(script: Script, at_s: float, key: bytes, step: int) -> None:
    for client in range(_CLIENTS):
        script.at(at_s, OperationKind.DELETE, key, client, gateway=(step + client) % script.options.nodes)
