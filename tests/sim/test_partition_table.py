"""The reference's table of calls in a network partition is true."""

import re
from functools import partial
from pathlib import Path

import pytest

from tests.sim.split import five_nodes

pytestmark = pytest.mark.slow

PAGE = (Path(__file__).parents[2] / "docs/reference/guarantees.md").read_text()
SECTION = PAGE.partition("## When most owners are lost")[2].partition("###")[0]
_, *ROWS = re.findall(r"^\| (.+?) \| (.+?) \| (.+?) \| (.+?) \| .+ \|$", SECTION, re.MULTILINE)
ALL = {"level": "all"}


def nothing(cache, key):
    pass


def value(cache, key):
    cache.set(key, "old", ttl=900, tags=[key])


def counter(cache, key):
    cache.increment(key, 5)


def members(cache, key):
    cache.set_of(key).add("a", "b")


def queue(cache, key):
    cache.list(key).push_right("a")


def holds(expected):
    return lambda cache, key: cache.get(key, **ALL) == expected


def has(*expected):
    return lambda cache, key: cache.set_of(key).members(**ALL) == set(expected)


def expires_within(seconds):
    return lambda cache, key: 0 < cache.ttl(key, **ALL) <= seconds


def compare_and_set(cache, key, **level):
    assert cache.compare_and_set(key, cache.fetch(key).version or VERSIONS[key], "new", **level)


VERSIONS = {}
CALLS = {
    "`get`, `set`, `delete`, cached functions": [
        (value, lambda cache, key: cache.get(key), holds("old")),
        (value, lambda cache, key: cache.set(key, "new"), holds("new")),
        (value, lambda cache, key: cache.delete(key), holds(None)),
        (nothing, lambda cache, key: cache.get_or_load(key, lambda: 1, ttl=900), expires_within(900)),
    ],
    "`increment`, additions to a collection": [
        (nothing, lambda cache, key, **level: cache.increment(key, **level), holds(1)),
        (counter, lambda cache, key, **level: cache.increment(key, **level), holds(6)),
        (nothing, lambda cache, key, **level: cache.increment(key, ttl=600, **level), expires_within(600)),
        (nothing, lambda cache, key, **level: cache.set_of(key).add("c", **level), has("c")),
        (members, lambda cache, key, **level: cache.set_of(key).add("c", **level), has("a", "b", "c")),
    ],
    "Removals, `touch` of a collection": [
        (members, lambda cache, key, **level: cache.set_of(key).remove("a", **level), has("b")),
        (members, lambda cache, key, **level: cache.touch(key, 600, **level), expires_within(600)),
        (counter, lambda cache, key, **level: cache.touch(key, 600, **level), expires_within(600)),
    ],
    "Pops, `add`, `replace`, `append`, writes with a version, scripts that read": [
        (queue, lambda cache, key, **level: cache.list(key).pop_left(**level), lambda c, k: not c.exists(k, **ALL)),
        (nothing, lambda cache, key, **level: cache.add(key, "new", **level), holds("new")),
        (value, lambda cache, key, **level: cache.replace(key, "new", **level), holds("new")),
        (value, lambda cache, key, **level: cache.append(key, "er", **level), holds("older")),
        (value, compare_and_set, holds("new")),
    ],
    "`touch` of a value or counter that still has its original TTL": [
        (value, lambda cache, key, **level: cache.touch(key, 600, **level), expires_within(600)),
    ],
    "Invalidation of a tag or pattern, `flush`": [
        (value, lambda cache, key: cache.invalidate_tag(key), holds(None)),
        (value, lambda cache, key: cache.invalidate_pattern(key), holds(None)),
        (
            lambda cache, key: cache.namespace(key).set("k", 1),
            lambda cache, key: cache.namespace(key).flush(),
            lambda cache, key: cache.namespace(key).get("k", **ALL) is None,
        ),
    ],
    "Any call at `strict_quorum`, `cache.session()`": [
        (value, lambda cache, key, **_: cache.get(key, level="strict_quorum"), holds("old")),
        (value, lambda cache, key, **_: cache.set(key, "new", level="strict_quorum"), holds("new")),
        (counter, lambda cache, key, **_: cache.increment(key, level="strict_quorum"), holds(6)),
        (value, lambda cache, key, **_: cache.session().set(key, "new"), holds("new")),
    ],
}


def state_of(cache, key):
    found = cache.fetch(key, **ALL)
    return found.found, found.version, found.ttl is None


def test_each_cell_is_true():
    assert [name for name, *_ in ROWS] == list(CALLS)
    with five_nodes(keys=sum(map(len, CALLS.values()))) as split:
        cases = [
            (f"{name}, case {number}, {owners} owners", cell, split.key(owners), *steps)
            for name, *cells in ROWS
            for owners, cell in zip((2, 1, 0), cells, strict=True)
            for number, steps in enumerate(CALLS[name])
        ]
        for _, _, key, prepare, _, _ in cases:
            prepare(split.far, key)
            VERSIONS[key] = split.far.fetch(key).version
        before = {key: state_of(split.far, key) for _, cell, key, *_ in cases if cell == "Refused"}
        split.begin()

        for _, cell, key, _, call, _ in cases:
            if cell == "Works":
                call(split.near, key)
                continue
            error = split.refusal(partial(call, split.near, key))
            if cell == "Only at `one`":
                assert str(error).endswith("level one would work")
                call(split.near, key, level="one")
            else:
                assert cell == "Refused"
                assert not error.works_at_one
                split.refusal(partial(call, split.near, key, level="one"))

        split.heal()
        assert {key: state_of(split.far, key) for key in before} == before
        without_effect = [
            name for name, _, key, _, _, lasts in cases if key not in before and not lasts(split.far, key)
        ]
        assert without_effect == []
