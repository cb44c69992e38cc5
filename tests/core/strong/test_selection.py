"""Acceptors are spread over machines and zones."""

from collections import Counter
from random import Random

from dynacache.common.placement.identity import location
from dynacache.common.placement.table import MemberEntry, MemberState
from dynacache.core.strong.configuration import Member
from dynacache.core.strong.selection import choose_members


def layout(random):
    """Entries whose names are three digits: zone, machine and worker."""
    names = [
        f"{zone}{machine}{worker}"
        for zone in range(random.randint(1, 4))
        for machine in range(random.randint(1, 3))
        for worker in range(random.randint(1, 4))
    ]
    return {name: MemberEntry(name, 1, 1, MemberState.NORMAL, location(name[0], name[1]), 1, name, 1) for name in names}


def test_no_machine_or_zone_is_needed_if_there_are_three_and_the_choice_is_stable():
    random = Random(1)
    for _ in range(1000):
        entries = layout(random)
        present = [Member(name, 1, 1) for name in random.sample(list(entries), min(len(entries), random.randint(0, 5)))]
        chosen = choose_members(present, dict.fromkeys(entries, 1), entries, 2, keeps_present=False)
        for digits in (1, 2):
            if len({name[:digits] for name in entries}) >= 3:
                assert 2 * max(Counter(each.node_id[:digits] for each in chosen).values()) < len(chosen)
        for reachable in (entries, random.sample(list(entries), len(entries) // 2)):
            assert choose_members(chosen, dict.fromkeys(reachable, 1), entries, 3, keeps_present=False) == chosen
