"""Each kind of write waits for, joins or passes each obstacle, as the table in the manual says."""

from contextlib import contextmanager
from functools import cache
from heapq import heapify, heappush
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

import pytest

from dynacache.common import fast_paths
from dynacache.common.namespaces.names import qualify, without_factor
from dynacache.common.wire import peers
from dynacache.common.wire.messages import (
    DELETE,
    ERROR,
    GET,
    INCREMENT,
    READ_REPLY,
    TRANSACT,
    WRITE,
    WRITE_ACK,
)
from dynacache.common.wire.rows import unpack
from dynacache.core.coordinator.local.key_locks import Hold
from dynacache.core.coordinator.request.key_order import ANNOUNCE
from dynacache.types import Level
from tests.core.coordinator.transaction.programs import call
from tests.core.node.direct.rig import DirectCluster, add, plain, replace
from tests.fake_cluster import CLIENT, FakeCluster

PAGE = Path(__file__).parents[3] / "docs/internals/requests.md"
OTHER_CLIENT = CLIENT + 1
KEY = qualify("", b"{tag}key")
NEIGHBOR = qualify("", b"{tag}neighbor")
A_WHILE_S = 0.007
"""Several round trips, and less than any timer."""


class Scene(DirectCluster):
    """An owner of a key, with two clients."""

    def prepare(self):
        self.asked, self.second, self.third = self.owners(KEY)
        self.key_locks = self.nodes[self.asked].local.key_locks
        self.connect(self.asked, "redis", OTHER_CLIENT)
        self.connect(self.asked, "redis")
        self.ahead = []
        """The requests that arrive together with the write."""
        self.writes = {
            "Set": plain(KEY, b"5"),
            "Delete": [DELETE, KEY, 0, 0, 0, 0, None, None],
            "Addition": [INCREMENT, KEY, 1],
            "Decided write": replace(KEY),
        }

    def fill(self, *request):
        self.ask(self.asked, list(request or (INCREMENT, KEY, 1)), A_WHILE_S)
        self.seen.clear()

    def fill_list(self):
        self.fill(*call(KEY, "list.push_right", [b"\1first", b"\1second"]))
        self.writes["Addition"] = call(KEY, "list.push_right", [b"\1third"])
        self.writes["Decided write"] = call(KEY, "list.pop_left")

    def send(self, *requests, connection=CLIENT):
        """Send requests in one turn, and return the id of the last."""
        messages = [[kind, self.next_rid + at, *fields] for at, (kind, *fields) in enumerate(requests)]
        self.next_rid += len(messages)
        turn = DirectCluster._turn if connection == CLIENT else FakeCluster._turn
        turn(self, self.asked, [(connection, messages)], [])
        return self.next_rid - 1

    def _send(self, name, connection, message):
        super()._send(name, CLIENT if connection == OTHER_CLIENT else connection, message)

    @contextmanager
    def unanswered(self, request, connection=CLIENT):
        """Begin a request, and hold back the replies of the other owners to it."""
        self.send(request, connection=connection)
        self.run(self.delay_s * 1.5)
        held = [each for each in self._wire if each[3] == self.asked and each[5][0] in (READ_REPLY, WRITE_ACK)]
        assert held
        self._wire = [each for each in self._wire if each not in held]
        heapify(self._wire)
        yield
        for each in held:
            heappush(self._wire, each)

    def record_count(self):
        """Return how many records of the key have been replicated."""
        writes = (message for _, target, _, message in self.seen if target == self.third and message[0] == WRITE)
        return sum(without_factor(key) == KEY for each in writes for key in unpack(peers.Write, each).payload[::2])


def lane(scene):
    scene.fill()
    with scene.unanswered([GET, KEY, int(Level.ALL)]):
        yield


def unanswered_set(scene):
    scene.fill()
    scene.asked = scene.second
    with scene.unanswered(plain(KEY, b"1")):
        yield


def slot_queue(scene):
    scene.fill()
    scene.connect(scene.asked, "redis cluster")
    for peer in (scene.second, scene.third):
        scene.block(peer, scene.asked)
    scene.send([INCREMENT, NEIGHBOR, 1])
    yield
    scene.heal()


def gathered_update(scene):
    scene.fill()
    scene.ahead = [[INCREMENT, KEY, 1]]
    yield


def gathering_proposal(scene):
    scene.fill()
    scene.ahead = [replace(KEY)]
    yield


def sent_proposal(scene):
    scene.fill()
    with scene.unanswered(replace(KEY), OTHER_CLIENT):
        yield


def creation(scene):
    scene.writes["Decided write"] = add(KEY, b"9")
    with scene.unanswered([INCREMENT, KEY, 1], OTHER_CLIENT):
        yield


def lock(scene):
    scene.fill()
    with scene.key_locks.queued(scene):
        scene.key_locks.add(KEY)
        yield


def reserved_key(scene):
    scene.fill()
    with scene.key_locks.queued(scene):
        scene.key_locks.reserve(KEY)
        yield


def hold_on_a_key(scene, is_whole=True):
    scene.fill_list()
    hold = Hold(is_whole)
    with scene.key_locks.holding(KEY, hold):
        yield
    for waiter in hold.waiters:
        waiter()


def hold_on_members(scene):
    yield from hold_on_a_key(scene, is_whole=False)


def announced_element(scene):
    scene.fill_list()
    scene.send([TRANSACT, [KEY], ANNOUNCE, [7, [crc32(b"\1first")]]], connection=OTHER_CLIENT)
    yield
    scene.send([TRANSACT, [KEY], ANNOUNCE, 7], connection=OTHER_CLIENT)


def pause(scene):
    scene.fill()
    with scene.key_locks.paused():
        yield


class Seen(NamedTuple):
    """*Early* is while the obstacle lasts. The counts are those of replicated records."""

    is_answered_early: bool
    early_count: int
    total_count: int


def cells():
    section = PAGE.read_text("utf-8").split("## What blocks a key")[1].split("\n## ")[0]
    head, *rows = (line.strip("| ").split(" | ") for line in section.splitlines() if line.startswith("| "))
    return [
        (obstacle, write, cell)
        for obstacles, *row in rows
        for obstacle in obstacles.split(", ")
        for write, cell in zip(head[1:], row, strict=True)
    ]


@cache
def play(obstacle, write, is_fast):
    scene = Scene(3, is_direct=is_fast, repair=False)
    scene.prepare()
    with contextmanager(globals()[obstacle.lower().replace(" ", "_")])(scene):
        scene._turn(scene.asked, [], [])
        rid = scene.send(*scene.ahead, scene.writes[write] if write else [GET, NEIGHBOR])
        scene.run(A_WHILE_S)
        is_answered = rid in scene.replies
        early_count = scene.record_count()
    scene._turn(scene.asked, [], [])
    scene.run(3 * A_WHILE_S)
    assert scene.replies[rid][0][0] != ERROR
    return Seen(is_answered, early_count, scene.record_count())


def outcome_of(obstacle, write, is_fast):
    alone = play(obstacle, None, is_fast)
    seen = play(obstacle, write, is_fast)
    if seen.total_count == alone.total_count and (seen.early_count or not seen.is_answered_early):
        return "joins"
    return "passes" if seen.is_answered_early or seen.early_count > alone.early_count else "waits"


@pytest.mark.slow
@pytest.mark.parametrize(("obstacle", "write", "cell"), cells())
def test_a_write_meets_an_obstacle(obstacle, write, cell, monkeypatch):
    fast = outcome_of(obstacle, write, is_fast=True)
    monkeypatch.setattr(fast_paths, "enabled", False)
    general = outcome_of(obstacle, write, is_fast=False)
    assert cell == (fast if fast == general else f"{fast} ({general})")
