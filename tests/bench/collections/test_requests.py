"""Requests of the bench of collections: both systems are asked the same, and collections keep their size."""

from itertools import islice
from random import Random

import pytest

from dynacache.bench.collections.requests import SPEED_TYPES, fill, member_name, removal, steps
from dynacache.bench.core_node import CoreNode
from dynacache.datatypes.operations import OPERATIONS
from dynacache.wire.messages import CALL, RESULT


def ask(core: CoreNode, call: int, arguments: list[object]) -> object:
    core.now_s += 0.001
    replies, _, _ = core.turn((CALL, 1, b"k", call, arguments))
    assert replies[-1][0] == RESULT, replies
    return replies[-1][2]


@pytest.mark.parametrize("type_name", SPEED_TYPES)
def test_a_node_carries_out_every_step_and_the_collection_keeps_its_size(type_name: str) -> None:
    core, size = CoreNode.with_room_for(1_000), 30
    for asked in fill(type_name, b"k", size):
        ask(core, asked.call, asked.arguments)
    name = f"{type_name}.{'length' if type_name == 'list' else 'size'}"
    count = next(number for number, each in OPERATIONS.items() if each.name == name)
    assert ask(core, count, []) == size
    for step in islice(steps(type_name, b"k", size, 4, 1), 12):
        assert step.writes == OPERATIONS[step.requests[0].call].writes
        for asked in step.requests:
            found = ask(core, asked.call, asked.arguments)
            assert (found in (None, [], 0, [False])) == (step.operation == "change a score"), (asked, found)
    assert ask(core, count, []) == size
    for call, arguments in removal(type_name, size):
        ask(core, call, arguments)
    assert ask(core, count, []) == 0


def test_steps_are_those_of_their_seed() -> None:
    first, again, other = (list(islice(steps("sorted_set", b"k", 100, 16, seed), 9)) for seed in (1, 1, 2))
    assert first == again != other


def test_names_are_of_one_length() -> None:
    assert {len(member_name(Random(1).randrange(10**12))) for _ in range(9)} == {16}
