"""Names of the domain: their numbers are on the wire and never change."""

from dynacache.types import KeyChange, Level, MissReason, Role, WriteCondition


def test_numbers_on_the_wire_are_fixed() -> None:
    assert {level.name: int(level) for level in Level} == {
        "ONE": 1,
        "QUORUM": 2,
        "STRICT_QUORUM": 3,
        "ALL": 4,
        "STRONG": 5,
    }
    assert [int(reason) for reason in MissReason] == [0, 1, 2, 3, 4, 5, 6, 7, 8]
    assert [condition.name for condition in WriteCondition] == ["NONE", "IF_ABSENT", "IF_PRESENT", "IF_VERSION"]
    assert [int(role) for role in (Role.CLIENT, Role.PEER, Role.BULK)] == [0, 1, 2]


def test_what_applications_print_is_a_word() -> None:
    assert (
        f"{Level.STRICT_QUORUM} {MissReason.NEVER_WRITTEN} {KeyChange.EXPIRE}" == "strict_quorum never_written expire"
    )
    assert str(KeyChange.SET | KeyChange.DELETE) == "set|delete"
