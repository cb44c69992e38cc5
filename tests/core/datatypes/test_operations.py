"""The operation table has stable numbers, and any call returns a result or a request error."""

import inspect
import re
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.datatypes.arguments import REQUIRED
from dynacache.common.datatypes.operations import OPERATIONS, TYPE_NAMES, Operation
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.errors import RequestError
from tests.core.datatypes.calls import UPDATES
from tests.core.datatypes.replicas import Replica

NUMBERS = """
16 set.add(members) 17 set.remove(members) 18 set.contains(members) 19 set.members() 20 set.size() 21 set.random(count)
22 set.pop(count) 23 set.scan(count, cursor) 24 set.members_or_size(count)
25 set.version(member) 26 set.take(member, version) 77 list.take(value, reverse)
32 hash.set(entries) 33 hash.set_if_absent(field, flags, value) 34 hash.get(fields) 35 hash.get_all() 36 hash.fields()
37 hash.values() 38 hash.size() 39 hash.contains(fields) 40 hash.remove(fields) 41 hash.increment(field, by)
42 hash.scan(count, cursor) 43 hash.random(count) 44 hash.random_fields(count) 45 hash.value_length(field)
48 sorted_set.add(entries, flags) 49 sorted_set.increment(member, by) 50 sorted_set.remove(members)
51 sorted_set.scores(members) 52 sorted_set.size() 53 sorted_set.rank(member, reverse)
54 sorted_set.range(start, stop, reverse)
55 sorted_set.range_by_score(minimum, maximum, exclusive, reverse, offset, count)
56 sorted_set.range_by_member(minimum, maximum, exclusive, reverse, offset, count)
57 sorted_set.count(minimum, maximum, exclusive) 58 sorted_set.pop_min(count) 59 sorted_set.pop_max(count)
60 sorted_set.remove_range(start, stop) 61 sorted_set.remove_by_score(minimum, maximum, exclusive)
62 sorted_set.entries() 63 sorted_set.scan(count, cursor)
176 sorted_set.random(count) 177 sorted_set.count_by_member(minimum, maximum, exclusive)
64 list.push_left(values) 65 list.push_right(values) 66 list.pop_left(count) 67 list.pop_right(count)
68 list.range(start, stop) 69 list.get(index) 70 list.set(index, value) 71 list.insert(pivot, value, before)
72 list.remove(value, count) 73 list.trim(start, stop) 74 list.length() 75 list.position(value)
76 list.positions(value, start, stop, reverse, offset, count)
80 bitmap.set(offset, bit) 81 bitmap.get(offset) 82 bitmap.count(start, stop) 83 bitmap.find(bit, start)
84 bitmap.positions(start, count) 85 bitmap.chunks() 86 bitmap.merge_in(chunks) 87 bitmap.window(start, count)
96 hyperloglog.add(items) 97 hyperloglog.count() 98 hyperloglog.blocks() 99 hyperloglog.merge_in(blocks)
"""
"""The wire numbers and arguments. Only append: never remove or move anything."""

ALL = list(OPERATIONS.values())


def signature(operation: Operation) -> str:
    """Name and arguments of an operation."""
    return f"{operation.name}({', '.join(parameter.name for parameter in operation.parameters)})"


def test_numbers_and_arguments_are_append_only() -> None:
    documented = {int(number): text for number, text in re.findall(r"(\d+) ([\w.]+\([\w, ]*\))", NUMBERS)}
    assert documented == {number: signature(operation) for number, operation in OPERATIONS.items()}


@pytest.mark.parametrize("operation", ALL, ids=lambda operation: operation.name)
def test_an_operation_has_its_types_number_and_documents_its_result(operation: Operation) -> None:
    assert operation.number % 128 // 16 == operation.type_code
    assert operation.name.startswith(f"{TYPE_NAMES[operation.type_code]}.")
    text = inspect.getdoc(IMPLEMENTATIONS[operation.number])
    assert text is not None
    assert "eturn" in text or operation.name == "list.set"
    required = [parameter.default is REQUIRED for parameter in operation.parameters]
    assert required == sorted(required, reverse=True), "arguments with defaults come last"


anything = st.recursive(
    st.none() | st.booleans() | st.integers(-3, 3) | st.integers() | st.floats() | st.binary(max_size=3) | st.text(),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=2), inner, max_size=2),
    max_leaves=8,
)


@pytest.mark.slow
@pytest.mark.parametrize("kind", list(UPDATES))
@given(data=st.data())
def test_any_call_is_answered_or_refused(kind: str, data: st.DataObject) -> None:
    replica = Replica(1)
    for name, arguments in data.draw(st.lists(UPDATES[kind], max_size=5)):
        _answer(replica, name, arguments)
    operations = [operation for operation in ALL if operation.name.startswith(f"{kind}.")]
    for _ in range(3):
        operation = data.draw(st.sampled_from(operations))
        before = dict(replica.held)
        if not _answer(replica, operation.name, data.draw(st.lists(anything, max_size=7))):
            assert replica.held == before, "what is refused changes nothing"


def _answer(replica: Replica, name: str, arguments: Any) -> bool:
    try:
        result = replica.call(name, *arguments)
    except RequestError:
        return False
    assert _is_plain(result)
    return True


def _is_plain(result: Any) -> bool:
    """Return whether a result consists of wire types."""
    if type(result) is list:
        return all(map(_is_plain, result))
    if type(result) is int:
        return -(2**63) <= result < 2**64
    return type(result) in (bytes, bool, float, type(None))
