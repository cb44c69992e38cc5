"""A turn calls only the parts that have work."""

import sys

from dynacache.common.wire.messages import DONE, SET, WRITE, WRITE_ACK
from dynacache.core.node import Node
from tests.builds import in_pure_build
from tests.fake_cluster import FakeCluster

NEEDED = {"__init__", "tick", "refresh", "serve", "fire_timers", "make_reserve"}


@in_pure_build
def test_a_replicas_write_and_its_acknowledgement_run_nothing_else():
    cluster = FakeCluster()
    cluster.run(3.01)
    first = cluster.owners(b"key")[0]
    cluster.ask(first, [SET, b"key", 0, b"old"], wait_s=0.01)  # the first turn after a rest checks the clock
    called = {WRITE: set(), WRITE_ACK: set()}

    def record(frame, event, _):
        if event == "call" and frame.f_back.f_code is Node.handle.__code__:
            for _, messages in frame.f_back.f_locals["received"]:
                called.get(messages[0][0], set()).add(frame.f_code.co_name)

    sys.setprofile(record)
    try:
        assert cluster.ask(first, [SET, b"key", 0, b"value"])[0] == DONE
    finally:
        sys.setprofile(None)
    assert called == {WRITE: NEEDED - {"fire_timers"}, WRITE_ACK: NEEDED}
