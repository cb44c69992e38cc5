"""Each node's view of the members over time."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from itertools import groupby
from typing import NamedTuple

from .recording import ALIVE, DOWN, UP, Condition, Recording, View


class Outlook(NamedTuple):
    """A period in which a node's process and its view of the others stay the same."""

    begin_s: float
    end_s: float
    state: str
    """``alive``, ``suspect`` or ``dead`` for the worst that it believes of a member, or else ``down``."""
    text: str


def periods_of(recording: Recording, node: str) -> list[Outlook]:
    """Divide the run by what a node believed."""
    changes = [next(same) for _, same in groupby(_outlooks(recording, node), key=lambda each: each.text)]
    ends_s = [each.begin_s for each in changes[1:]] + [recording.end_s]
    periods = [
        each._replace(begin_s=max(each.begin_s, recording.begin_s), end_s=end_s)
        for each, end_s in zip(changes, ends_s, strict=True)
    ]
    return [each for each in periods if each.end_s > each.begin_s]


def _outlooks(recording: Recording, node: str) -> Iterator[Outlook]:
    events: list[Condition | View] = [each for each in recording.conditions if each.node == node]
    events += [each for each in recording.views if each.observer == node]
    condition = "not started"
    beliefs: dict[str, str] = {}
    yield Outlook(0.0, 0.0, DOWN, condition)
    for event in sorted(events, key=lambda each: each.moment):
        if isinstance(event, Condition):
            condition = event.name
        else:
            beliefs[event.subject] = event.state
        state, text = _summary(recording, beliefs) if condition == UP else (DOWN, condition)
        yield Outlook(event.moment.at_s, 0.0, state, text)


def _summary(recording: Recording, beliefs: Mapping[str, str]) -> tuple[str, str]:
    by_state = defaultdict(list)
    for member in recording.nodes:
        if beliefs.get(member, ALIVE) != ALIVE:
            by_state[beliefs[member]].append(member)
    if not by_state:
        return ALIVE, "all alive"
    worst = "suspect" if list(by_state) == ["suspect"] else "dead"
    return worst, "; ".join(f"{', '.join(members)} {state}" for state, members in by_state.items())
