"""Defers garbage collection to the end of a run, because a run creates few cycles.

Older objects are excluded: modules and classes are not garbage, but would dominate the collection.
"""

import gc
from collections.abc import Iterator
from contextlib import contextmanager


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
