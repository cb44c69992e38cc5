"""The light load of `dynacache demo up --load`. As a program, it takes the nodes' addresses and runs until killed.

It checks nothing and remembers nothing, so it can run for any time. `dynacache demo` has the load that is checked.
Writes have their own threads, so that the reads keep their rate while writes wait or fail.
"""

import contextlib
import queue
import random
import sys
import threading
import time
from collections.abc import Iterator
from typing import Final

import attrs

from dynacache.cli.harness.zipf import KeySampler
from dynacache.client.io.blocking.client import Client
from dynacache.errors import DynacacheError

_INTERVAL_S: Final = 0.01
_KEY_COUNT: Final = 1000
_ZIPF_EXPONENT: Final = 0.99
_WRITE_SHARE: Final = 0.1
_VALUE: Final = "x" * 1000
_TTL_S: Final = 60
_WRITERS: Final = 4
_BACKLOG_LIMIT: Final = 16
"""Further writes are dropped."""


@attrs.define(eq=False)
class Load:
    """Reads keys at a fixed rate, and writes those that miss and a few others."""

    client: Client
    _writes: queue.Queue[str] = attrs.field(factory=lambda: queue.Queue(_BACKLOG_LIMIT), init=False)
    _logged: set[type[DynacacheError]] = attrs.field(factory=set, init=False)

    def run(self) -> None:
        """Keep sending requests."""
        for _ in range(_WRITERS):
            threading.Thread(target=self._keep_writing, daemon=True).start()
        source = random.Random()
        sampler = KeySampler(_KEY_COUNT, _ZIPF_EXPONENT)
        due_s = time.monotonic()
        while True:
            for position in sampler.draw(source, _KEY_COUNT):
                self.request(f"demo:load:{position}", is_write=source.random() < _WRITE_SHARE)
                now_s = time.monotonic()
                due_s = max(due_s + _INTERVAL_S, now_s)
                time.sleep(due_s - now_s)

    def request(self, key: str, *, is_write: bool) -> None:
        """Read a key or queue its write. This never waits for a write."""
        with self._tolerating_failure(), contextlib.suppress(queue.Full):
            if is_write or self.client.get(key) is None:
                self._writes.put_nowait(key)

    def _keep_writing(self) -> None:
        while True:
            key = self._writes.get()
            with self._tolerating_failure():
                self.client.set(key, _VALUE, ttl=_TTL_S)

    @contextlib.contextmanager
    def _tolerating_failure(self) -> Iterator[None]:
        """Log the first failure of each kind."""
        try:
            yield
        except DynacacheError as error:
            if type(error) not in self._logged:
                self._logged.add(type(error))
                print(f"{type(error).__name__}: {error}", flush=True)


if __name__ == "__main__":
    Load(Client(sys.argv[1:], lazy=True, fail_fast=True)).run()
