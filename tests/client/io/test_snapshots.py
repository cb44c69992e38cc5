"""Copies of a snapshot have the same memory and process id, and no hook tells them that they are copies."""

import subprocess
import sys

import pytest

# A fork without hooks needs a process with one thread. Otherwise the copy may wait for a thread that it lacks.
PROGRAM = """
import ctypes, os, sys, threading
import dynacache

expression, *addresses = sys.argv[1:]
process = os.getpid()
with dynacache.Client(addresses, lazy=True) as cache:
    eval(expression)
    assert threading.active_count() == 1
    for _ in range(3):
        if (child := ctypes.PyDLL(None).fork()) == 0:
            try:
                os.getpid = lambda: process
                print(repr(eval(expression)), flush=True)
            finally:
                os._exit(0)
        os.waitpid(child, 0)
    print(repr(eval(expression)))
"""
DRAWS = {
    "write, lease or lock": "cache.requests.next_id()",
    "in a namespace": "cache.namespace('web').requests.next_id()",
    "jitter and subscriptions": "cache.pool._random.getrandbits(62)",
}


@pytest.mark.parametrize("draw", DRAWS.values(), ids=DRAWS)
def test_copies_share_no_ids_and_no_random_state(draw, unused_addresses):
    drawn = subprocess.check_output([sys.executable, "-c", PROGRAM, draw, *unused_addresses], text=True)
    assert len(set(drawn.splitlines())) == 4
