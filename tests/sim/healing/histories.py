"""Short histories of one key through a network partition, with calls on both sides.

The *majority* is the side with two of the key's three owners, and the *minority* has the third. Every addition has a
token of its own, so the final content shows which calls have survived. All histories share one timeline, in seconds.
"""

import math
from itertools import product
from typing import NamedTuple

CUT_S = 5
EARLY_S = (25, 35)
SHORT_END_S = 50
FIRST_TTL_S = 60
LATE_S = (70, 80)
HEAL_S = 90
VISIT_S = 92
LOOK_S = 160
READS_S = (22, 45, 85, 125)
"""When one side reads a sliding key. Only a renewal after healing keeps it until `LOOK_S`."""

NEVER = math.inf
BOTH, MAJORITY, MINORITY = "both", "majority", "minority"
COLLECTIONS = ("hash", "set", "sorted_set", "list", "bitmap")

STARTS = {
    "value": ("persistent", "expiring", "renewed", "sliding"),
    "counter": ("absent", "persistent", "expiring", "renewed"),
    "collection": ("absent", "persistent", "expiring", "recreated", "default", "sliding"),
}
"""The key before the partition. The last two have the default TTL of their namespace."""

_ON_ANY_KEY = ("touch long", "touch short", "touch never", "delete", "read")
_ADDITIONS = ("add", "add long", "add short")
ACTIONS = {
    "value": (*_ON_ANY_KEY, "set long", "set short"),
    "counter": (*_ON_ANY_KEY, *_ADDITIONS, "set short"),
    "collection": (*_ON_ANY_KEY, *_ADDITIONS, "remove"),
}
"""A verb, and the TTL that it names."""


class Step(NamedTuple):
    at_s: float
    side: str
    verb: str
    token: int | None = None
    ttl_s: float | None = None

    def __str__(self):
        return " ".join(str(field) for field in self if field is not None)


class History(NamedTuple):
    kind: str
    start: str
    steps: tuple[Step, ...]


def history(kind, start, *calls, reader=MAJORITY):
    """Return a history whose `calls` are each a time, a side and an action. The key starts with tokens 0 and 1."""
    steps = [*_first_steps(kind, start)]
    for token, (at_s, side, action) in enumerate(calls, 3):
        verb, _, ttl = action.partition(" ")
        tokens = {"add": token, "set": token, "remove": 0}
        steps.append(Step(at_s, side, verb, tokens.get(verb), _ttl_s(ttl, at_s)))
    if start == "sliding":
        steps += [Step(at_s, reader, "read") for at_s in READS_S]
    return History(kind, start, tuple(sorted(steps, key=lambda step: step.at_s)))


def _first_steps(kind, start):
    ttl_s = FIRST_TTL_S if start in ("expiring", "recreated", "renewed") else None
    if start == "recreated":
        yield Step(0, BOTH, "add", 2)
        yield Step(0.2, BOTH, "delete")
    if kind == "value":
        yield Step(0.4, BOTH, "set", 0, ttl_s)
    elif start != "absent":
        yield Step(0.4, BOTH, "add", 0, ttl_s)
        yield Step(0.6, BOTH, "add", 1)
    if start == "renewed":
        yield Step(1.5, BOTH, "touch", None, ttl_s)


def _ttl_s(name, at_s):
    """A short TTL ends within the partition. Of two long ones, the later ends sooner."""
    short_end_s = SHORT_END_S if at_s < SHORT_END_S else HEAL_S - 3
    return {"": None, "never": NEVER, "short": short_end_s - at_s, "long": 2_000 - 10 * at_s}[name]


def matrix(random, *, is_minority_served):
    """Yield every pair of actions, one on each side, before and after the first TTL ends.

    A minority that is not served has only a call in flight as the partition begins. Some keys are read just after it.
    """
    if is_minority_served:
        times = (EARLY_S, (EARLY_S[0], LATE_S[0]), LATE_S)
        orders = ((MAJORITY, MINORITY), (MINORITY, MAJORITY))
    else:
        times = ((CUT_S, EARLY_S[0]), (CUT_S, LATE_S[0]))
        orders = ((MINORITY, MAJORITY),)
    for family, actions in ACTIONS.items():
        for start, moments, sides, pair in product(STARTS[family], times, orders, product(actions, repeat=2)):
            kind = random.choice(COLLECTIONS) if family == "collection" else family
            visits = [(VISIT_S, MAJORITY, "read")] if random.random() < 0.25 else []
            yield history(kind, start, *zip(moments, sides, pair, strict=True), *visits, reader=random.choice(sides))
