"""Read keys back at quorum for the checker.

The first reply counts, except that a miss with an undecided reason (a replica is warming or did not respond) is
retried.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

from dynacache.cli.harness.checker import Reading
from dynacache.cli.harness.journal import Stamp, read_stamp
from dynacache.client.io.blocking.client import Client
from dynacache.errors import DynacacheError
from dynacache.types import MissReason

_THREADS = 8
_ATTEMPTS = 20
_PAUSE_S = 0.5
_UNDECIDED = (MissReason.UNKNOWN, MissReason.UNREPAIRED)


def read_back(client: Client, keys: Sequence[bytes], positions: Sequence[int]) -> Mapping[int, Reading]:
    """Read the keys at these positions."""
    with ThreadPoolExecutor(_THREADS, "read back") as pool:
        readings = pool.map(lambda position: read_key(client, keys[position]), positions, chunksize=64)
        return dict(zip(positions, readings, strict=True))


def read_key(client: Client, key: bytes, wait: Callable[[float], None] = time.sleep) -> Reading:
    """Read one key with its siblings; ``wait`` sleeps between attempts."""
    try:
        fetched = client.fetch(key, level="quorum", siblings=True)
        for _ in range(_ATTEMPTS - 1):
            if fetched.found or fetched.miss_reason not in _UNDECIDED:
                break
            wait(_PAUSE_S)
            fetched = client.fetch(key, level="quorum", siblings=True)
    except DynacacheError as error:
        return Reading(error=f"{type(error).__name__}: {error}")
    if not fetched.found:
        reason = fetched.miss_reason
        name = "no reason" if reason is None else reason.name.lower()
        return Reading(evicted=reason == MissReason.EVICTED, error=f"a miss ({name})")
    stamps: list[Stamp] = []
    foreign = False
    for value in (fetched.value, *(sibling.value for sibling in fetched.siblings)):
        found = read_stamp(value)
        if found is None:
            foreign = True
        elif found not in stamps:
            stamps.append(found)
    return Reading(tuple(stamps), foreign)
