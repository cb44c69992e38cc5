"""A change lists exactly the cells that it saw."""

from dynacache.core.datatypes.members import MemberChange, extended, removed, replaced
from tests.core.datatypes.replicas import Trio


def test_concurrent_cells_are_replaced_and_removed_together() -> None:
    trio = Trio()
    for replica in range(3):
        trio.call(replica, "set.add", [b"a"])
    settled = trio.settle()
    dots = {((incarnation, 1), 1) for incarnation in (1, 2, 3)}
    assert set(replaced(settled, b"a", b"x").replaces or ()) == dots
    assert removed(settled, [b"none", b"a"]) == [MemberChange(b"a", None, None)]


def test_a_new_member_replaces_nothing() -> None:
    assert replaced(Trio().replicas[0], b"a", b"x") == MemberChange(b"a", b"x", ())


def test_extended_marks_the_change_as_cumulative() -> None:
    assert extended(Trio().replicas[0], b"a", b"x") == MemberChange(b"a", b"x", (), is_cumulative=True)
