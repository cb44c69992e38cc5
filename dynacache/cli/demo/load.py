"""The light load of `dynacache demo up --load`. As a program, it takes the nodes' addresses and runs until killed.

It checks nothing and remembers nothing, so it can run for any time. `dynacache demo` has the load that is checked.
"""

import random
import sys
import time
from collections.abc import Sequence
from typing import Final

from dynacache.client.io.blocking.client import Client
from dynacache.errors import DynacacheError
from dynacache.harness.zipf import KeySampler

_INTERVAL_S: Final = 0.01
_KEY_COUNT: Final = 1000
_ZIPF_EXPONENT: Final = 0.99
_WRITE_SHARE: Final = 0.1
_VALUE: Final = "x" * 1000
_TTL_S: Final = 60
_RETRY_S: Final = 1.0


def run(addresses: Sequence[str]) -> None:
    """Keep sending requests. Each failure is followed by a new client, because the nodes may form a new cluster."""
    last_failure = ""
    while True:
        try:
            with Client(addresses) as client:
                _send_requests(client)
        except DynacacheError as error:
            if (failure := type(error).__name__) != last_failure:
                print(f"{failure}: {error}", flush=True)
            last_failure = failure
            time.sleep(_RETRY_S)


def _send_requests(client: Client) -> None:
    source = random.Random()
    sampler = KeySampler(_KEY_COUNT, _ZIPF_EXPONENT)
    while True:
        for position in sampler.draw(source, _KEY_COUNT):
            key = f"demo:load:{position}"
            if source.random() < _WRITE_SHARE or client.get(key) is None:
                client.set(key, _VALUE, ttl=_TTL_S)
            time.sleep(_INTERVAL_S)


if __name__ == "__main__":
    run(sys.argv[1:])
