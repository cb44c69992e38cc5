"""When a node lists a hot key, on a model of a node whose load falls while the key is spread."""

import attrs
import pytest

from dynacache.core.observability.busy_keys import KEPT_S, BusyKeys
from dynacache.core.observability.cpu_load import RECOVERY_S, WINDOW_S, CpuLoad


@attrs.define
class Model:
    """All reads are of one key. ``capacity`` and demands are shares of a core."""

    capacity: float = 1.0
    replicas: int = 3
    now_s: float = 0.0
    cpu_s: float = 0.0
    waited_s: float = 0.0
    changes: list[list[int]] = attrs.field(factory=list)
    busy: BusyKeys = attrs.field(init=False)

    def __attrs_post_init__(self):
        load = CpuLoad(lambda: self.cpu_s, lambda: self.waited_s)
        self.busy = BusyKeys(2, lambda _: self.replicas, self.changes.append, load)
        self.busy.tick(0.0)

    def run(self, seconds, demand, other_work=0.0):
        for _ in range(int(seconds / WINDOW_S)):
            own = demand / self.replicas if self.busy.keys else demand
            for _ in range(round(200 * min(own, self.capacity))):
                self.busy.add(b"k")
            own += other_work
            self.cpu_s += min(own, self.capacity) * WINDOW_S
            if own > self.capacity:
                self.waited_s += (1 - self.capacity) * WINDOW_S
            self.now_s += WINDOW_S
            self.busy.tick(self.now_s)


def test_a_node_with_room_lists_nothing():
    node = Model()
    node.run(60, demand=0.7)
    assert node.changes == []


@pytest.mark.parametrize("replicas", [2, 3, 7])
@pytest.mark.parametrize("capacity", [1.0, 0.5, 0.05])
def test_a_key_stays_listed_while_spreading_is_what_relieves_the_node(capacity, replicas):
    node = Model(capacity, replicas)
    node.run(1, demand=1.1 * capacity)
    assert node.busy.keys
    node.run(10 * KEPT_S, demand=1.1 * capacity)
    assert len(node.changes) == 1
    node.run(KEPT_S + 2, demand=0.4 * capacity)
    assert node.changes[1:] == [[]]


def test_steady_other_work_does_not_keep_a_key_listed():
    node = Model()
    node.run(2, demand=0.7, other_work=0.3)
    node.run(KEPT_S + 2, demand=0.1, other_work=0.3)
    assert node.changes[1:] == [[]]


def test_a_key_is_dropped_after_the_other_work_that_made_the_node_busy():
    node = Model()
    node.run(2, demand=0.1, other_work=0.9)
    node.run(KEPT_S + 2, demand=0.1)
    assert node.changes[1:] == [[]]


def test_bursts_do_not_make_the_list_flap():
    node = Model()
    for _ in range(10):
        node.run(2, demand=0.9)
        node.run(KEPT_S / 2, demand=0.1)
    assert len(node.changes) == 1


def test_a_past_shortage_of_cpu_does_not_keep_a_key_listed_forever():
    node = Model(capacity=0.1)
    node.run(2, demand=0.15)
    node.capacity = 1.0
    node.run(2 * RECOVERY_S, demand=0.15)
    assert node.changes[1:] == [[]]
