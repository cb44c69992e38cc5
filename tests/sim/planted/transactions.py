"""Planted bugs in transactions."""

from collections.abc import Callable
from itertools import product
from typing import Any

from dynacache.core.coordinator.local.key_locks import KeyLocks
from dynacache.core.coordinator.request.routing import Router
from dynacache.core.coordinator.transaction import coalescing
from dynacache.core.coordinator.transaction.transaction import Transaction
from dynacache.core.repair.anti_entropy.core import AntiEntropy
from sim.directed.script import Script
from sim.runner.run import Scenario
from sim.workload.transactions import CALM_GROUP, VOLLEY, key_of, operation
from tests.sim.planted.bug import Bug, Patch


def _at_any_owner(original: Callable[..., bool]) -> Callable[..., bool]:
    return lambda self, partition, hops: not self.cluster.routes.route(partition).coordinates


def _all_the_total(original: Callable[..., Any]) -> Callable[..., Any]:
    def summed(*given: Any) -> Any:
        results = original(*given)
        return results and [results[-1]] * len(results)

    return summed


def _overlapping() -> Scenario:
    """Three clients send a transfer and a volley at once, each to another owner."""
    script = Script.of(transactions_per_s=1.0, duration_s=2.0, clients=3)
    for index, (at_s, action, client) in enumerate(product((0.5, 1.0), ("transfer", "volley"), range(3))):
        script.operations.append(operation(100 + VOLLEY * index, at_s, client, action, CALM_GROUP, client))
    return script.scenario()


def _amid_slices() -> Scenario:
    """Ordinary transfers arrive while sliced ones run. A transfer's number says which kind it is."""
    script = Script.of(transactions_per_s=1.0, duration_s=2.0, clients=2)
    for index in range(14):
        at_s = 0.5 + 0.1 * index
        script.operations.append(operation(102 + 8 * index, at_s, 0, "transfer", CALM_GROUP))
        script.operations.append(operation(104 + 8 * index, at_s + 0.001 * index, 1, "transfer", CALM_GROUP))
    return script.scenario()


def _only_while_storing(original: Callable[..., bool]) -> Callable[..., bool]:
    return lambda self, key, is_read: original(self, key, True)


def _no_anti_entropy(original: Callable[..., None]) -> Callable[..., None]:
    return lambda *_: None


def _missed_by_one() -> Scenario:
    """An owner misses a transfer and a volley, and there is room for only one hint."""
    script = Script.of(transactions_per_s=1.0, hint_target_limit_count=1, hint_settle_s=1.0, drain_limit_s=10.0)
    away = script.owners(key_of(0, "a"))[2]
    script.part(1.0, 6.0, [away])
    script.disconnect(1.1, away)
    script.operations += [operation(100, 2.0, 0, "transfer", 0), operation(110, 2.5, 1, "volley", 0)]
    return script.scenario(7.0)


def _has_transactions(scenario: Scenario) -> bool:
    return bool(scenario.options.transactions_per_s)


def _calm_scripts() -> Scenario:
    """Only the burst of scripts that a run ends with. The network is slow, so that a set arrives in every round."""
    return Script.of(
        scripts=True, namespaces=1, first_colocated=True, delay_minimum_s=0.02, delay_mean_s=0.025
    ).scenario()


def _has_scripts(scenario: Scenario) -> bool:
    return scenario.options.scripts


def _never(original: Callable[..., Any]) -> Callable[..., bool]:
    return lambda *_: False


_NO_VOTES = Patch(Transaction, "note_decision", _never)
"""The votes of the owners would isolate a transaction despite the bugs that come with this one."""

BUGS = (
    Bug(
        "a script reserves no keys", "I28",
        "other writes keep changing the keys from which a script computes further ones",
        (Patch(KeyLocks, "reserve", _never),), _calm_scripts, _has_scripts,
    ),
    Bug(
        "a transaction runs at any owner", "I25",
        "an owner runs a program itself, without votes, and does not forward it to the first one",
        (Patch(Router, "forwards_transaction", _at_any_owner), _NO_VOTES), _overlapping, _has_transactions,
    ),
    Bug(
        "a sliced transaction holds no keys", "I25",
        "other transactions change the keys of one that runs in slices, and no owner votes",
        (Patch(KeyLocks, "blocks", _only_while_storing), _NO_VOTES), _amid_slices, _has_transactions,
    ),
    Bug(
        "coalesced increments share a result", "I25",
        "every increment of a turn is answered with the total after the last one",
        (Patch(coalescing._Coalesced, "_sum", _all_the_total),), _overlapping, _has_transactions,
    ),
    Bug(
        "a missed transaction is not repaired", "I2",
        "an owner that missed a transaction, and got no hint of it, never compares its keys",
        (Patch(AntiEntropy, "_begin", _no_anti_entropy),), _missed_by_one, _has_transactions,
    ),
)  # fmt: skip
"""Bugs in the isolation and convergence of transactions."""
