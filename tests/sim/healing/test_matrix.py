"""What healing leaves of keys whose TTL changed or ended in a network partition."""

import os
from itertools import product
from random import Random

import pytest

from tests.sim.healing.histories import (
    EARLY_S,
    FIRST_TTL_S,
    HEAL_S,
    LATE_S,
    MAJORITY,
    MINORITY,
    NEVER,
    VISIT_S,
    history,
    matrix,
)
from tests.sim.healing.oracle import fault_of
from tests.sim.healing.player import Scene, play

SCENES = {
    "five nodes": Scene(),
    "lost hints": Scene(options={"hint_lifetime_ms": 3_000}),
    "three nodes": Scene(nodes=3),
    "three nodes at one": Scene(nodes=3, small_side_level="one"),
    "last write wins": Scene(mode="last_write_wins"),
    "clock skew": Scene(skew_ms=400),
    "full stores": Scene(fillers=200, options={"storage_limit_bytes": 700_000, "partition_count": 16}),
}
KEYS_AT_ONCE = 500
SAMPLE_SIZE = 300
RELEASE_SIZE = int(os.environ.get("DYNACACHE_TEST_HISTORIES", "1000"))
"""Further histories of each scene. It has at most 6,036."""

FIRST_S, SECOND_S = EARLY_S
EXTENDED = history("hash", "expiring", (FIRST_S, MAJORITY, "touch long"), (SECOND_S, MINORITY, "add"))
LOGGED_OUT = history("hash", "expiring", (FIRST_S, MAJORITY, "add long"), (SECOND_S, MINORITY, "touch short"))
DELETED = history("hash", "expiring", (FIRST_S, MAJORITY, "delete"), (SECOND_S, MINORITY, "touch long"))
EXAMPLES = (
    EXTENDED,
    LOGGED_OUT,
    DELETED,
    history("hash", "sliding", reader=MINORITY),
    history("hash", "sliding", (FIRST_S, MAJORITY, "delete"), reader=MINORITY),
    history("set", "sliding", (FIRST_S, MAJORITY, "remove"), reader=MINORITY),
    history("set", "recreated", (FIRST_S, MINORITY, "add"), (SECOND_S, MAJORITY, "add long")),
    history("list", "default", (FIRST_S, MAJORITY, "touch long"), (SECOND_S, MINORITY, "add")),
    history("hash", "sliding", (FIRST_S, MINORITY, "add")),
    history("hash", "sliding", (FIRST_S, MAJORITY, "add"), (SECOND_S, MINORITY, "add")),
    history("hash", "expiring", (FIRST_S, MINORITY, "touch long"), (VISIT_S, MAJORITY, "add long")),
    history("counter", "renewed", (FIRST_S, MINORITY, "add long"), (LATE_S[0], MAJORITY, "add long")),
    # A write and a PERSIST arrive after the old TTL, a PERSIST comes too late, and an increment keeps a TTL.
    history("hash", "expiring", (FIRST_S, MINORITY, "add"), (SECOND_S, MINORITY, "touch never")),
    history("value", "renewed", (LATE_S[0], MINORITY, "touch never")),
    history("counter", "persistent", (FIRST_S, MAJORITY, "touch long"), (SECOND_S, MINORITY, "add")),
    history("bitmap", "persistent", (FIRST_S, MINORITY, "delete"), (SECOND_S, MAJORITY, "add")),
)


def possible_histories(scene, outcome):
    """Yield what may have taken effect. One owner renews no sliding value, and extends no counter's first TTL."""
    kind, start, steps = outcome.history
    has_first_ttl = (kind, start, scene.small_side_level) == ("counter", "expiring", "quorum")
    renews_alone = kind != "value" and scene.nodes > 3
    choices = []
    for step in steps:
        is_lone_read = (step.side, step.verb) == (MINORITY, "read") and step.at_s < HEAL_S
        has_no_effect = step in outcome.refused or (is_lone_read and not renews_alone)
        forms = [] if has_no_effect else [step]
        if has_no_effect or step in outcome.uncertain:
            forms.append(step._replace(verb="failed", ttl_s=None))
        if has_first_ttl and (step.side, step.verb) == (MINORITY, "add") and step.at_s < FIRST_TTL_S:
            forms.append(forms[0]._replace(ttl_s=None))
        choices.append(forms)
    for applied in product(*choices):
        yield outcome.history._replace(steps=applied)


def fault_in(scene, outcome):
    if not (outcome.has_converged or scene.fillers):
        return "the owners differ"
    cluster = {"has_fallback_nodes": scene.nodes > 3, "evicts": scene.fillers > 0}
    faults = [fault_of(each, outcome.tokens, outcome.end_s, **cluster) for each in possible_histories(scene, outcome)]
    return faults[0] if all(faults) else None


def described(outcome):
    kind, start, steps = outcome.history
    notes = dict.fromkeys(outcome.refused, " (refused)") | dict.fromkeys(outcome.uncertain, " (uncertain)")
    calls = ", ".join(f"{step}{notes.get(step, '')}" for step in steps if step.side in (MAJORITY, MINORITY))
    return f"{start} {kind}: {calls} left {sorted(outcome.tokens)}"


def check(scene, histories):
    batches = [histories[at : at + KEYS_AT_ONCE] for at in range(0, len(histories), KEYS_AT_ONCE)]
    outcomes = [outcome for seed, batch in enumerate(batches, 1) for outcome in play(scene, batch, seed)]
    faults = [f"{fault}: {described(each)}" for each in outcomes if (fault := fault_in(scene, each))]
    assert not faults, "\n".join(sorted(faults))
    assert sum(bool(each.tokens) for each in outcomes) > len(outcomes) / 10
    return outcomes


def histories_of(scene):
    random = Random(repr(scene))
    histories = list(matrix(random, is_minority_served=scene.nodes > 3 or scene.small_side_level == "one"))
    random.shuffle(histories)
    return histories


@pytest.mark.slow
def test_the_examples():
    outcomes = check(SCENES["five nodes"], EXAMPLES * 4)
    assert {step.at_s for each in outcomes for step in each.refused | each.uncertain} == {LATE_S[0]}


@pytest.mark.slow
@pytest.mark.parametrize("name", SCENES)
def test_a_sample(name):
    check(SCENES[name], histories_of(SCENES[name])[:SAMPLE_SIZE])


@pytest.mark.slow
@pytest.mark.parametrize("name", SCENES)
def test_more_histories(name):
    check(SCENES[name], histories_of(SCENES[name])[SAMPLE_SIZE:][:RELEASE_SIZE])


@pytest.mark.parametrize(
    ("played", "tokens", "end_s", "fault"),
    [
        (EXTENDED, {0, 1, 4}, 1_775, None),
        (EXTENDED, {0, 1}, 1_775, None),
        (EXTENDED, set(), 0, "tokens [0, 1] are lost"),
        (EXTENDED, {0, 1}, NEVER, "it expires at inf, not at 1775"),
        (LOGGED_OUT, {0}, 1_775, "expired token 0 is back"),
        (DELETED, {0}, 1_685, "removed token 0 is back"),
    ],
)
def test_the_oracle(played, tokens, end_s, fault):
    assert fault_of(played, tokens, end_s) == fault
