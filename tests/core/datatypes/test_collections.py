"""Operations on records agree with the reference implementation in `replicas`."""

from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.core.datatypes.collections import Terms, inspect, perform
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.members import Call
from dynacache.core.datatypes.reading import read
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.core.versioning.collections import pages
from dynacache.core.versioning.collections.record import Collection, decode_collection, encode_collection
from dynacache.core.versioning.records import packed
from dynacache.errors import RequestError, WrongType
from tests.core.datatypes import calls
from tests.core.datatypes.replicas import BY_NAME, START_MS, Replica

LEAVE = Terms()


class Node:
    """A coordinator with one key."""

    def __init__(self) -> None:
        self.issuer = ActorIssuer(1)
        self.record: bytes | None = None
        self.time = START_MS << 16
        self.orders = SortedViews.standalone()

    def call(self, name: str, *arguments: Any, terms: Terms = LEAVE) -> Any:
        operation = BY_NAME[name]
        checked = operation.check(list(arguments))
        self.time += 1
        fields = b"key", operation.type_code, IMPLEMENTATIONS[operation.number], checked
        if not operation.writes:
            return inspect(self.record, *fields, Call(self.time, START_MS, 1, None, Random(1)), self.orders)
        performed = perform(
            self.record,
            *fields,
            issuer=self.issuer,
            time=self.time,
            now_ms=START_MS,
            terms=terms,
            random=Random(1),
            sorted_views=self.orders,
        )
        if performed.local is not None:
            self.record = performed.local
            assert performed.replica is not None
            assert packed.is_well_formed(performed.replica)
        return performed.result


DRAWN = {"set.random", "set.pop"}
"""Operations whose result depends on the order of members."""

UNORDERED = {"set.members": 1, "hash.fields": 1, "hash.values": 2, "hash.get_all": 3}
"""Operations that return unordered groups, and the group size."""


def outcome(call: Any, name: str, arguments: tuple[Any, ...]) -> Any:
    try:
        result = call(name, *arguments)
    except RequestError as error:
        return type(error)
    size = UNORDERED.get(name)
    return sorted(result[at : at + size] for at in range(0, len(result), size)) if size else result


def check_against_plain_members(type_name: str) -> None:
    @given(st.lists(calls.UPDATES[type_name] | calls.READS[type_name], max_size=25))
    def agree(trace: list[calls.CallOf]) -> None:
        node, replica = Node(), Replica(1)
        for name, arguments in trace:
            if name not in DRAWN:
                assert outcome(node.call, name, arguments) == outcome(replica.call, name, arguments), name

    agree()


@pytest.mark.slow
@pytest.mark.parametrize("type_name", sorted({operation.name.split(".")[0] for operation in OPERATIONS.values()}))
def test_records_and_plain_members_agree(type_name: str) -> None:
    check_against_plain_members(type_name)


def test_a_list_of_many_pages_behaves_like_one_of_a_single_page(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pages, "PAGE_MEMBERS", 2)
    check_against_plain_members("list")


def test_another_type_is_refused_until_the_key_is_empty() -> None:
    node = Node()
    node.call("set.add", [b"a"])
    with pytest.raises(WrongType, match="holds a set, not a hash"):
        node.call("hash.size")
    node.call("set.remove", [b"a"])
    assert node.call("hash.set", [b"f", 0, b"\x01"]) == 1
    with pytest.raises(WrongType, match="holds a hash"):
        node.call("set.add", [b"a"])


def test_two_types_of_concurrent_writers_are_both_kept_until_the_next_write() -> None:
    first, second = Node(), Node()
    second.issuer = ActorIssuer(2)
    first.call("set.add", [b"a"])
    second.time += 100
    second.call("hash.set", [b"f", 0, b"\x01"])
    assert first.record is not None
    assert second.record is not None
    first.record = packed.merge(first.record, packed.strip_local(second.record))
    first.time += 200
    assert first.call("hash.size") == 1
    with pytest.raises(WrongType):
        first.call("set.members")
    first.call("hash.set", [b"g", 0, b"\x01"])
    assert {member for member, _ in decode_collection(first.record).pages.items()} == {b"\x02f", b"\x02g"}


def test_a_list_beside_another_type_is_in_order() -> None:
    first, second = Node(), Node()
    second.issuer = ActorIssuer(2)
    values = [b"%d" % number for number in range(200)]
    first.call("set.add", values)
    second.time += 100
    second.call("list.push_right", values)
    assert first.record is not None
    assert second.record is not None
    first.record = packed.merge(first.record, packed.strip_local(second.record))
    first.time += 200
    assert first.call("list.range") == values
    assert first.call("list.position", b"150") == 150
    assert first.call("list.remove", b"150") == 1
    assert first.call("list.length") == 199


def test_the_ttl_is_kept_unless_a_request_sets_one_and_tags_accumulate() -> None:
    node = Node()
    node.call("set.add", [b"a"], terms=Terms(None, START_MS + 10, 10, (b"t",)))
    node.call("set.add", [b"b"])
    view = read(node.record or b"", START_MS)
    assert (view.expire_ms, view.tags, view.collection) == (START_MS + 10, (b"t",), 1)
    node.call("set.add", [b"b"], terms=Terms(START_MS + 99))
    view = read(node.record or b"", START_MS)
    assert (view.expire_ms, view.tags) == (START_MS + 99, (b"t",))
    node.call("set.add", [b"b"], terms=Terms(tags=(b"u",)))
    view = read(node.record or b"", START_MS)
    assert (view.expire_ms, view.tags) == (START_MS + 99, (b"t", b"u"))


@pytest.mark.parametrize("own", [[], [b"a"]])
def test_random_draws_terminate_among_members_of_another_type(own: list[bytes]) -> None:
    node = Node()
    node.call("set.add", [b"a", *(b"%d" % number for number in range(9))])
    held = decode_collection(node.record or b"")
    mixed = {name if name[1:] in own else b"\2" + name[1:]: cells for name, cells in held.pages.items()}
    node.record = encode_collection(Collection(held.state, pages.pages_of(mixed)), 0)
    assert node.call("set.random", 2) == own
