"""The ``Accept`` header (RFC 9110, section 12.5.1)."""

import re
from typing import Final, NamedTuple

_QUOTED: Final = re.compile(r'"(?:[^"\\]|\\.)*+"?')
_WEIGHT: Final = re.compile(r";\s*q\s*=\s*([01]?\.[0-9]+|[01])")


class Preference(NamedTuple):
    """How much a client wants a media type. Of two with the same weight, the one that it named is greater."""

    weight: float
    specificity: int


def preference(accept: str, media_type: str) -> Preference:
    """Return the weight of the most specific range that matches, or 0. Parameters other than ``q`` are ignored."""
    matching = ("*/*", media_type.partition("/")[0] + "/*", media_type)
    found = Preference(weight=0.0, specificity=-1)
    for item in _QUOTED.sub("", accept.lower()).split(","):
        name = item.partition(";")[0].strip()
        if name in matching and matching.index(name) > found.specificity:
            weight = _WEIGHT.search(item)
            found = Preference(float(weight[1]) if weight else 1.0, matching.index(name))
    return found
