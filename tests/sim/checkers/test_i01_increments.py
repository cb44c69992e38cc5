import pytest

from sim.checkers.case import Case
from sim.checkers.i01_increments import miscounted
from sim.recording.history import OperationKind
from tests.sim.story import Story


@pytest.mark.parametrize(
    ("steps", "result", "violations"),
    [
        ("increment read", None, 1),
        ("increment flush read", None, 0),
        ("increment flush read", 3, 1),
        ("flush increment read", None, 1),
        ("increment read flush", None, 1),
    ],
)
def test_only_a_flush_in_between_explains_a_miss(steps: str, result: int | None, violations: int) -> None:
    story = Story()
    story.delete("a", "b", "c")
    actions = {
        "increment": lambda: story.call(OperationKind.INCREMENT, result=2, delta=2, ttl_s=60.0),
        "flush": lambda: story.call(OperationKind.FLUSH, b""),
        "read": lambda: story.read(result),
    }
    for step in steps.split():
        story.now_s += 1
        actions[step]()
    assert len(list(miscounted(Case.of(story.evidence())))) == violations
