"""The merge laws of all collection types, on the reference replicas of `replicas`."""

from itertools import permutations
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.core.datatypes.calls import UPDATES, CallOf, after, steps_of, whole
from tests.core.datatypes.replicas import Replica

KINDS = list(UPDATES)


def merged(replicas: list[Replica]) -> Replica:
    """Return a new replica that has merged the states of others, in order."""
    result = Replica(9)
    for replica in replicas:
        result.merge(replica.state())
    return result


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@given(data=st.data())
def test_merge_laws(kind: str, data: st.DataObject) -> None:
    trio = after(data.draw(steps_of(kind)))
    results = [merged(list(order)) for order in permutations(trio.replicas)]
    assert all(result.held == results[0].held for result in results), "merging is commutative and associative"
    value = whole(kind, results[0])
    assert all(whole(kind, result) == value for result in results), "the value depends on the cells alone"
    for replica in trio.replicas:
        results[0].merge(replica.state())
    assert results[0].held == results[1].held, "merging is idempotent"
    for replica in results[1:]:
        for update in reversed(trio.ledger):
            replica.merge(update.delta)
        assert whole(kind, replica) == value, "a delta brings nothing to who has the state"
    assert whole(kind, trio.settle()) == value


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@given(data=st.data())
def test_deltas_alone_converge(kind: str, data: st.DataObject) -> None:
    trio = after(data.draw(steps_of(kind)))
    deltas = data.draw(st.permutations([update.delta for update in trio.ledger]))
    late = Replica(9)
    for delta in deltas:
        late.merge(delta)
    assert late.held == trio.settle().held
    assert whole(kind, late) == whole(kind, trio.replicas[1])


PROBES: dict[str, tuple[CallOf, CallOf, Any]] = {
    "set": (("set.add", ([b"a", b"new"],)), ("set.contains", ([b"new", b"a"],)), [True, True]),
    "hash": (("hash.set", ([b"a", 0, b"\x07"],)), ("hash.get", ([b"a"],)), [0, b"\x07"]),
    "sorted_set": (("sorted_set.add", ([2.5, b"a"],)), ("sorted_set.scores", ([b"a"],)), [2.5]),
    "list": (("list.push_right", ([b"new", b"last"],)), ("list.range", (-2, None)), [b"new", b"last"]),
    "bitmap": (("bitmap.set", (4097, True)), ("bitmap.get", (4097,)), True),
    "hyperloglog": (("hyperloglog.add", ([b"new"],)), ("hyperloglog.add", ([b"new"],)), False),
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@given(data=st.data())
def test_an_update_is_seen_in_the_value(kind: str, data: st.DataObject) -> None:
    trio = after(data.draw(steps_of(kind)))
    trio.settle()
    (write, written), (read, asked), expected = PROBES[kind]
    trio.call(1, write, *written)
    delta = trio.replicas[1].last_delta
    for replica in trio.replicas:
        replica.merge(delta)
        assert replica.call(read, *asked) == expected
