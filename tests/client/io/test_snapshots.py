"""Copies of a snapshot have the same memory and process id, and no hook tells them that they are copies."""

import ctypes
import os

import pytest

import dynacache


def in_copy(work):
    """Return the text that a function returns in a copy of this process."""
    reader, writer = os.pipe()
    process = os.getpid()
    if (child := ctypes.PyDLL(None).fork()) == 0:
        try:
            os.getpid = lambda: process
            os.write(writer, work().encode())
        finally:
            os._exit(0)
    os.close(writer)
    with open(reader) as pipe:
        text = pipe.read()
    os.waitpid(child, 0)
    return text


DRAWS = {
    "write, lease or lock": lambda cache: cache.requests.next_id(),
    "in a namespace": lambda cache: cache.namespace("web").requests.next_id(),
    "jitter and subscriptions": lambda cache: cache.pool._random.getrandbits(62),
}


@pytest.mark.parametrize("draw", DRAWS.values(), ids=DRAWS)
def test_copies_share_no_ids_and_no_random_state(draw, unused_addresses):
    with dynacache.Client(unused_addresses, lazy=True) as cache:
        draw(cache)
        drawn = {in_copy(lambda: repr(draw(cache))) for _ in range(3)}
        assert len(drawn | {repr(draw(cache))}) == 4
