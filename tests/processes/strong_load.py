"""Uses a strong namespace and a lock from several threads until told to stop, and records what they saw.

As a module, it takes an output file, a first value, a secret and addresses, and stops when its input ends. The
monotonic clock is the same in every process of one machine.
"""

import contextlib
import itertools
import math
import pickle
import sys
import threading
import time
from pathlib import Path
from random import Random

from dynacache import Client, DynacacheError, Fetched, Written
from sim.recording.consensus import Action, ConsensusHistory, Tenure

ACTIONS = ("get", "get", "set", "add", "compare_and_set", "get_and_set", "delete", "increment", "increment", "lock")
WITH_VALUE = ("set", "add", "compare_and_set", "get_and_set")
THREADS = 3


def use(client, history, values, stop):
    cache, source, seen = client.namespace("strong"), Random(next(values)), {}
    while not stop.wait(0.02):
        action = source.choice(ACTIONS)
        if action == "lock":
            with contextlib.suppress(DynacacheError):
                hold(client, history)
            continue
        name = "count" if action == "increment" else source.choice("abc")
        version, demanded = seen.get(name, (None, None))
        action = "get" if action == "compare_and_set" and version is None else action
        value = next(values) if action in WITH_VALUE else None
        given = [each for each in (version if action == "compare_and_set" else None, value) if each is not None]
        call_s = time.monotonic()
        try:
            result = getattr(cache, "fetch" if action == "get" else action)(name, *given)
        except DynacacheError as error:
            if not error.definite:
                history.actions.append(Action(name, action, call_s, math.inf, value, None, demanded))
            continue
        if isinstance(result, Fetched):
            seen[name], result = (result.version, result.value), result.value
        result = result.applied if isinstance(result, Written) else result
        history.actions.append(Action(name, action, call_s, time.monotonic(), value, result, demanded))


def succeeded(history, since_s=0.0, until_s=math.inf):
    return sum(since_s < each.call_s and each.returned_s < until_s for each in history.actions)


def hold(client, history):
    lock, call_s = client.lock("lock", ttl=1.0, timeout=0), time.monotonic()
    with lock:
        granted_s = time.monotonic()
        time.sleep(0.01)
        checked_s = time.monotonic()
        history.tenures.append(Tenure("lock", lock.token, call_s, granted_s, checked_s if lock.held else granted_s))


@contextlib.contextmanager
def load(addresses, secret=None, first_value=1):
    history, values, stop = ConsensusHistory(), itertools.count(first_value), threading.Event()
    with Client(addresses, secret=secret, timeout=3.0) as client:
        threads = [threading.Thread(target=use, args=(client, history, values, stop)) for _ in range(THREADS)]
        for thread in threads:
            thread.start()
        try:
            yield history
        finally:
            stop.set()
            for thread in threads:
                thread.join()


if __name__ == "__main__":
    output, first, given_secret, *servers = sys.argv[1:]
    with load(servers, given_secret, int(first)) as recorded:
        for line in sys.stdin:  # each line names a file to create once 20 more operations have succeeded
            since_s = time.monotonic()
            while succeeded(recorded, since_s) < 20:
                time.sleep(0.05)
            Path(line.strip()).touch()
    Path(output).write_bytes(pickle.dumps(recorded))
