"""Every command has a row in the table of costs, and the program judges its figures."""

import inspect
import sys
from collections import Counter

import pytest

import dynacache.core.redis.commands  # noqa: F401 - fills the table
from dynacache import Client
from dynacache.client.operations import PipelineOperations
from dynacache.core.redis.table import COMMANDS
from tests.measure.costs.__main__ import main
from tests.measure.costs.cases import Case, templates_of
from tests.measure.costs.inputs import INPUTS
from tests.measure.costs.report import Result, is_within_targets, summary
from tests.measure.costs.rows import CASES, UNMEASURED
from tests.measure.costs.timing import Cost

HANDLES = ("counter", "hash", "list", "set_of", "sorted_set", "bitmap", "hyperloglog")
NAMES = {command.name for command in COMMANDS.values()}
ON_ANY_KEY = {"touch", "persist"}


def name_of(words):
    subcommand = "|".join(words[:2])
    return subcommand if subcommand in NAMES else words[0]


def methods_of(thing):
    return {name for name, _ in inspect.getmembers(thing, callable) if not name.startswith("_")}


def test_every_redis_command_has_a_row():
    timed = [case for case in CASES if not (case.python or case.http)]
    measured = {name_of(words) for case in timed for words in templates_of(case.commands)}
    expected = {each.name for each in COMMANDS.values() if each.name not in UNMEASURED and each.group not in UNMEASURED}
    assert measured == expected, "add a row to tests/measure/costs/rows.py"


def test_every_python_method_on_keys_has_a_row():
    used = [set(case.python.__code__.co_names) for case in CASES if case.python]
    on_client = set().union(*(names for names in used if names.isdisjoint(HANDLES)))
    missing = methods_of(PipelineOperations) - on_client - set(HANDLES)
    with Client("memory://") as cache:
        for handle in HANDLES:
            called = set().union(ON_ANY_KEY, *(names for names in used if handle in names))
            missing |= {f"{handle}.{name}" for name in methods_of(getattr(cache, handle)("key")) - called}
    assert not missing, "add a row to tests/measure/costs/rows.py"


def test_rows_have_distinct_titles_and_known_inputs():
    assert [title for title, count in Counter(case.title for case in CASES).items() if count > 1] == []
    assert set().union(*(case.input_names for case in CASES)) <= INPUTS


def result(*, is_flat, small_s, large_s, redis_s):
    costs = {"small": Cost(small_s, 0, redis_s, 0), "large": Cost(large_s, 0, redis_s, 0)}
    return Result(Case("GET a", is_flat), costs)


def test_only_flat_rows_can_grow_and_any_row_can_be_costly():
    growing = result(is_flat=True, small_s=1, large_s=11, redis_s=1)
    linear = result(is_flat=False, small_s=1, large_s=100, redis_s=1)
    costly = result(is_flat=False, small_s=101, large_s=1, redis_s=1)
    assert "3 rows, 1 grow more than 10 times (target: 10), and 1 take" in summary([growing, linear, costly])
    assert is_within_targets([growing] * 10 + [costly] * 5)
    assert not is_within_targets([growing] * 11)
    assert not is_within_targets([costly] * 6)
    assert not is_within_targets([Result(linear.case, errors=["small: ERR"])])


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_some_rows_are_measured(redis_server_path, capsys):
    assert main(["--only", r"^hashes.*HGET \$hash_ \$member( \(|$)", "--sizes", "small", "--nodes", "1"]) == 0
    assert "Of 3 rows" in capsys.readouterr().out
