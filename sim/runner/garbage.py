"""Garbage between runs: a run makes few cycles, so they are looked for once, when it has ended.

What: ``collected_after`` switches the collector off for a run and collects after it, among what the run has made alone.

Why what was there before is left out: modules and classes are no garbage, and most of what a collection looks at.
"""

import gc
from collections.abc import Iterator
from contextlib import contextmanager

__all__ = ["collected_after"]


@contextmanager
def collected_after() -> Iterator[None]:
    """Run the body without the collector, then collect what it has left behind."""
    gc.freeze()
    gc.disable()
    try:
        yield
    finally:
        gc.enable()
        gc.collect()
        gc.unfreeze()
