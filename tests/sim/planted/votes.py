"""Planted bugs in the votes on decided writes."""

from collections.abc import Callable
from typing import Any

from dynacache.core.coordinator.transaction import attempt
from dynacache.core.coordinator.voting.ballots import Ballot, Outcome
from dynacache.core.coordinator.write.votes import Voter
from sim.directed.decided_races import races_of_two_coordinators
from sim.runner.run import Scenario
from tests.sim.planted.bug import Bug, Patch


def _but_for_collections(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda request: original(request) and not request.call


def _winning_after_a_loss(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda self, outcome: original(self, Outcome.WON if outcome is Outcome.LOST else outcome)


def _has_races(scenario: Scenario) -> bool:
    return scenario.options.decided_races


BUGS = (
    Bug(
        "an owner votes for anything", "I41",
        "an owner stores a proposal although it has a record that the coordinator has missed",
        (Patch(Voter, "_agrees", lambda _: lambda *given: True),), races_of_two_coordinators, _has_races,
    ),
    Bug(
        "a pop needs no votes", "I41",
        "two coordinators each pop the same element from their own replica",
        (Patch(attempt, "has_one_winner", _but_for_collections),), races_of_two_coordinators, _has_races,
    ),
    Bug(
        "a loser is stored", "I41",
        "a coordinator stores its proposal although every other owner has objected",
        (Patch(Ballot, "_end", _winning_after_a_loss),), races_of_two_coordinators, _has_races,
    ),
)  # fmt: skip
"""Bugs in votes."""
