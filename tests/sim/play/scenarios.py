"""Short scenarios for tests."""

import tomllib

from sim.play import stage
from sim.play.counts import Run
from sim.play.guarantees import findings
from sim.play.places import Source
from sim.play.reading import scenario_of

CALM = "duration = 2\nload = { keys = 3, rate = 10 }\n"
SPLIT = """
nodes = 4
duration = 7
timeout = 3
load = { keys = 3, rate = 5 }

[[fault]]
at = 1
duration = 5
partition = [["n1", "n2", "a"], ["n3", "n4", "b"]]
"""
CARTS = """
nodes = 4
duration = 12
load = { keys = 1, rate = 2, carts = true, mix = { merge = 1 } }

[[fault]]
at = 1
duration = 6
partition = [["n1", "n2", "a"], ["n3", "n4", "b"]]
"""
MIX = "mix = { get = 8, set = 4, delete = 1, increment = 2, add = 2, add_member = 2, invalidate_tag = 1, touch = 2 }"
MIXED = f"duration = 3\n[load]\nkeys = 2\nttl = '300ms'\n{MIX}\n"
PATTERNS = """
duration = 2
load = { keys = 2, ttl = 1, mix = { cached = 8, lock = 4, push = 2, pop = 3, invalidate_tag = 1 } }
"""


def read(text):
    return scenario_of(Source("test.toml", text), tomllib.loads(text))


def played(text, seed=1, *, records=False):
    scenario = read(text)
    return Run.of(scenario, seed, stage.play(scenario, seed, records=records))


def verdict(run, words):
    (finding,) = [each for each in findings(run) if words in each.guarantee]
    return finding.status
