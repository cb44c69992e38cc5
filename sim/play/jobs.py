"""Follows each job of a queue from its push to its pop."""

from collections import Counter
from collections.abc import Iterable, Sequence

import attrs

from .history import Remains
from .load import Call, Kind


@attrs.frozen
class Jobs:
    """What went wrong with the jobs of a run. A job is represented by its push."""

    lost: set[Call]
    """Acknowledged, but neither returned by a pop nor in its queue at the end."""
    taken_twice: set[Call]
    """Returned by two pops, or by one although it is still in its queue at the end."""
    repeated_pops: set[Call]
    """The pops that returned those jobs."""
    unexplained_losses: int
    """The lost jobs beyond one for each pop of their queue whose outcome is unknown."""
    applied_refusals: int
    """The refused pushes whose job turned up."""

    @classmethod
    def of(cls, calls: Sequence[Call], remains: Remains) -> "Jobs":
        """Examine the pushes and pops among some calls."""
        pushes = [call for call in calls if call.kind is Kind.PUSH]
        pops = [call for call in calls if call.kind is Kind.POP]
        found = Counter((pop.key, pop.value) for pop in pops)
        found.update((queue, job) for queue, jobs in remains.queues.items() for job in jobs)
        lost = {push for push in pushes if push.is_acknowledged and not found[push.key, push.value]}
        unexplained = Counter(push.key for push in lost) - Counter(pop.key for pop in pops if pop.is_uncertain)
        return cls(
            lost,
            taken_twice={push for push in pushes if found[push.key, push.value] > 1},
            repeated_pops={pop for pop in pops if pop.value is not None and found[pop.key, pop.value] > 1},
            unexplained_losses=unexplained.total(),
            applied_refusals=sum(push.is_refused and found[push.key, push.value] > 0 for push in pushes),
        )


def backlogs(calls: Iterable[Call]) -> dict[str, int]:
    """Return how many jobs each queue needs at the start, so that there is one for each of these pops."""
    lengths = Counter[str]()
    needed: dict[str, int] = {}
    for call in sorted(calls, key=lambda call: call.begin_s):
        if call.kind is Kind.PUSH:
            lengths[call.key] += 1
        elif call.kind is Kind.POP:
            lengths[call.key] -= 1
            needed[call.key] = max(needed.get(call.key, 0), -lengths[call.key])
    return needed
