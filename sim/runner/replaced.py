"""What of the product a run replaces: constants that are scaled down, and a package that may not be there.

What: ``replaced`` does so for the length of a run, as its options say.

- ``page_members`` is how many members a page of a collection has at most, instead of the product's 64. What else tells
  large collections from small ones goes down with it: beyond ``_SKETCHED_PAGES`` pages copies tell each other their
  differences alone, and repair leaves them to a read; sorted views are kept of all that have two pages. So collections
  of a few members take the paths of those of thousands.
- ``looked_at_one_in`` is of how many requests a node looks at one, instead of 16, to tell which keys are read most.
- ``key_orders`` makes every partition a large one for scans, sorted two keys at a time.
- ``compressing`` runs have frames of their own (``frames``).

Invariant: outside ``replaced`` the product is as it was, and without these options it is so inside as well.

Why constants are replaced and no option of the product: nobody who runs a cluster should have to choose the size of a
page, and who reads one would pay for the choice.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from dynacache.client import compression
from dynacache.datatypes import orders
from dynacache.observability import hot_keys
from dynacache.storage import key_orders
from dynacache.versioning import pages, sketches

from ..options import Options
from ..scenario.frames import Frames

__all__ = ["replaced"]

_SKETCHED_PAGES: Final = 2
"""Few, so that collections grow across the border and shrink back."""


@contextmanager
def replaced(options: Options) -> Iterator[None]:
    """Have the product as a run wants it, for the length of a ``with`` block."""
    places = _places(options)
    originals = [getattr(module, name) for module, name, _ in places]
    try:
        for module, name, value in places:
            setattr(module, name, value)
        yield
    finally:
        for (module, name, _), value in zip(places, originals, strict=True):
            setattr(module, name, value)


def _places(options: Options) -> list[tuple[Any, str, Any]]:
    places: list[tuple[Any, str, Any]] = []
    if options.page_members:
        places += [
            (pages, "PAGE_MEMBERS", options.page_members),
            (sketches, "SKETCHED_PAGES", _SKETCHED_PAGES),
            (orders, "_SMALL_COUNT", options.page_members),
        ]
    if options.looked_at_one_in != hot_keys.SAMPLED_ONE_IN:
        places += [
            (hot_keys, "SAMPLED_ONE_IN", options.looked_at_one_in),
            (hot_keys, "_STRIDES", 2 * options.looked_at_one_in - 1),
        ]
    if options.key_orders:
        places += [(key_orders, "SMALL_COUNT", 0), (key_orders, "RUN_COUNT", 2)]
    if options.compressing:
        places.append((compression, "zstandard", Frames))
    return places
