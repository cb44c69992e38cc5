"""With local reads, a write that changes nothing is answered once every zone has what made it needless."""

import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.wire.messages import BATCH, CALL, DELETE, DONE, ERROR, GET, VALUE
from dynacache.config import Config
from dynacache.types import WriteCondition
from tests.local_reads import LOCAL, last_reply, zoned
from tests.messages import set_message

NUMBERS = {each.name: number for number, each in OPERATIONS.items()}
KEY = b"key"


def _members(operation, *members):
    return [CALL, KEY, NUMBERS[f"set.{operation}"], [list(members)], 0, 0]


def _add():
    return set_message(KEY, b"mine", condition=WriteCondition.IF_ABSENT)


CASES = {
    "add": lambda: (None, set_message(KEY, b"new"), _add()),
    "replace": lambda: (
        set_message(KEY, b"old"),
        [DELETE, KEY],
        set_message(KEY, b"mine", condition=WriteCondition.IF_PRESENT),
    ),
    "removal": lambda: (_members("add", b"a", b"b"), _members("remove", b"a"), _members("remove", b"a")),
    "batch": lambda: (None, set_message(KEY, b"new"), [BATCH, [_add()], 0, 0]),
}


def _replica_writes(cluster):
    return sum(node.counters.replica_writes for node in cluster.nodes.values())


@pytest.mark.parametrize("case", CASES)
def test_it_waits_for_the_write_before_it_and_does_not_repeat_that(case):
    cluster = zoned()
    first, _, third = cluster.owners(KEY)
    before, winner, loser = CASES[case]()
    if before:
        cluster.ask(first, before, 1.0)
    writes_before = _replica_writes(cluster)
    cluster.block(first, third)
    cluster.ask(first, winner, 0.01)
    assert cluster.ask(first, loser, 0.1) is None
    cluster.heal()
    cluster.run(0.01)
    assert last_reply(cluster)[0] != ERROR
    assert _replica_writes(cluster) == writes_before + 2


def test_it_repairs_an_owner_that_another_coordinator_has_not_reached():
    cluster = zoned()
    first, second, third = cluster.owners(KEY)
    cluster.block(second, third)
    assert cluster.ask(second, set_message(KEY, b"new"), 0.02) is None
    assert cluster.ask(first, _add(), 0.02)[:3:2] == [DONE, False]
    assert cluster.ask(third, [GET, KEY], 0.0)[0] == VALUE


@pytest.mark.parametrize(("fault", "within_s"), [("kill", 0.01), ("pause", 0.6)])
def test_a_lost_owner_does_not_fail_it(fault, within_s):
    cluster = zoned()
    first, _, third = cluster.owners(KEY)
    cluster.ask(first, set_message(KEY, b"new"), 0.01)
    if fault == "kill":
        cluster.kill(third)
    else:
        cluster.paused = {third}
    assert cluster.ask(first, _add(), within_s)[:3:2] == [DONE, False]


@pytest.mark.parametrize(("config", "age_s"), [(LOCAL, 0.6), (Config(), 0.02)])
def test_an_older_value_or_a_cluster_without_local_reads_needs_no_such_wait(config, age_s):
    cluster = zoned(config=config)
    first, _, third = cluster.owners(KEY)
    cluster.ask(first, set_message(KEY, b"old"), age_s)
    cluster.paused = {third}
    assert cluster.ask(first, _add(), 0.01)[:3:2] == [DONE, False]
