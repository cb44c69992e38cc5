"""I42: a move between partitions has one winner, and leaves its data in one place or both, never in neither.

See ``workload.move_races``. The winner's target has the data, and the source has not. If every rival got an answer,
the data is in no key that only one loser has named. If the source is overwritten meanwhile, each value has its own
winner. No move fails because another node stops or is drained. There are no exemptions.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from ..recording.evidence import Evidence, Violation
from ..recording.transactions import MoveCall

_PLANNED: Final = ("stop", "drain")


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each race with a wrong outcome."""
    races: dict[int, list[MoveCall]] = {}
    for call in evidence.moves:
        races.setdefault(call.race, []).append(call)
    may_fail = any(fault.kind not in _PLANNED for fault in evidence.faults)
    return [
        Violation("I42", calls[0].name.encode(), text) for calls in races.values() for text in _faults(calls, may_fail)
    ]


def _faults(calls: Sequence[MoveCall], may_fail: bool) -> Iterator[str]:
    (fill,) = [each for each in calls if each.action == "fill"]
    moves = [each for each in calls if each.action in ("move", "overwrite")]
    audits = [each for each in calls if each.action == "audit"]
    if failed := [each for each in (fill, *audits, *(() if may_fail else moves)) if each.error]:
        yield f"the {failed[0].action} has failed without a fault: {failed[0].error}"
        return
    held = {each.name: each.count for each in audits if each.count}
    winners = [each.name for each in moves if each.count]
    if any(each.action == "overwrite" for each in moves):
        if len(held.keys() & winners) > 1:
            yield "two winners have the data"
        return
    if len(winners) > 1:
        yield f"{len(winners)} moves have won"
    if not held:
        yield "the data is in no key"
    elif winners and (winners[0] not in held or fill.name in held):
        yield f"the move to {winners[0]} has won, but the data is in {sorted(held)}"
    if not any(each.error for each in moves):
        uses = Counter(each.name for each in moves)
        if not winners:
            yield "no move has won"
        elif held.get(winners[0], 0) > 1:
            yield f"{winners[0]} has the data twice"
        elif left := [name for name in held if name not in winners and uses[name] == 1]:
            yield f"a loser has left its copy in {left[0]}"
