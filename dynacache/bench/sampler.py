"""Take samples in a background thread while a benchmark runs."""

import contextlib
import threading
from collections.abc import Callable, Iterator

__all__ = ["sampling"]


@contextlib.contextmanager
def sampling(sample: Callable[[], object], interval_s: float = 0.1) -> Iterator[None]:
    """Call `sample` at intervals until the block exits. No call is in progress afterwards."""
    stop = threading.Event()

    def run() -> None:
        while not stop.wait(interval_s):
            sample()

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
