"""Other nodes learn a subscriber's channels, whichever updates or confirmations are lost."""

from collections import deque
from random import Random

import pytest

from dynacache.core.redis.channel_updates import ChannelUpdates


def test_a_node_that_has_the_list_gets_only_changes():
    updates = ChannelUpdates()
    updates.update_for("n2", [b"a", b"b", b"c"], is_whole=False).confirm()
    updates.changed([b"a", b"d"], 3)
    assert updates.update_for("n2", [b"b", b"c", b"d"], is_whole=False)[:2] == ([b"d"], [b"a"])
    assert updates.update_for("n3", [b"b", b"c", b"d"], is_whole=False)[:2] == ([b"b", b"c", b"d"], None)
    assert updates.update_for("n2", [b"b", b"c", b"d"], is_whole=True)[:2] == ([b"b", b"c", b"d"], None)


def test_the_changes_for_a_silent_node_are_not_kept_for_ever():
    updates = ChannelUpdates()
    updates.update_for("n2", [b"a"], is_whole=False).confirm()
    updates.changed([b"b", b"c"], 1)
    assert updates.update_for("n2", [b"a"], is_whole=False)[:2] == ([b"a"], None)


@pytest.mark.parametrize("seed", range(20))
def test_every_update_that_arrives_leaves_the_list_of_its_time(seed):
    random = Random(seed)
    updates = ChannelUpdates()
    subscribed = {}
    at_node = set()
    in_flight = deque()
    for _ in range(500):
        name = b"%d" % random.randrange(30)
        updates.changed([name], len(subscribed))
        if not subscribed.pop(name, False):
            subscribed[name] = True
        in_flight.append((updates.update_for("n2", subscribed, is_whole=random.random() < 0.02), set(subscribed)))
        while in_flight and random.random() < 0.6:
            update, expected = in_flight.popleft()
            if random.random() < 0.8:
                kept = set() if update.removed is None else at_node.difference(update.removed)
                at_node = kept.union(update.channels)
                assert at_node == expected
                if random.random() < 0.8:
                    update.confirm()
