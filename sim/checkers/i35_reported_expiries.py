"""I35: a planned restart neither loses nor repeats the report of an expiry.

It covers the keys with `PREFIX`, which a scenario writes once, while a subscriber listens and nothing else fails.
"""

from collections import Counter
from typing import Final

from dynacache.types import KeyChange

from ..recording.evidence import Evidence, Violation
from ..recording.history import StoreCause

PREFIX: Final = b"k:reported:"


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each expired key of which the subscriber has not heard exactly once."""
    expired = {event.key for event in evidence.store_events if event.cause is StoreCause.EXPIRE}
    heard = Counter(each.key for each in evidence.notifications if each.change == KeyChange.EXPIRE)
    return [
        Violation("I35", key, f"its expiry was reported {heard[key]} times")
        for key in sorted(expired)
        if key.startswith(PREFIX) and heard[key] != 1
    ]
