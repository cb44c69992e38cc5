"""A client with shortcuts on a fake cluster: real cores at both ends, virtual time, and a feed that the test drives."""

import contextlib
from collections import Counter

from dynacache.client.near import NearStore, Tracking
from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.client.results import error_of
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.client.shortcuts import Shortcuts
from dynacache.client.watching import Conversation
from dynacache.errors import TimedOut


class ShortcutClient:
    def __init__(self, cluster, near=None, number=1):
        self.cluster, self.asked, self.avoided = cluster, Counter(), set()
        clock, lock = (lambda: cluster.now_s), contextlib.nullcontext()
        self.store = near and NearStore(near, clock, lock)
        self.shortcuts = Shortcuts(clock, lock, self.store)
        self.requests = Requests(Options(), number.to_bytes(8), near_store=self.store)
        if near:
            tracking = Tracking(near.max_staleness)
            self.feeds = {name: Conversation(tracking, Endpoint((name, 1), name), number) for name in cluster.nodes}
            self.poll()
            self.poll()

    def poll(self, *names):
        """Make the next request of the subscription at some nodes, or at all, without waiting."""
        for name in names or self.feeds:
            call = self.feeds[name].next_call()
            call.message[4:] = []
            call.deadline_s = self.cluster.now_s + call.timeout_s
            self.send(call, name, 0.0)
            for item in self.feeds[name].answered(call, 0):
                self.store.take(item)

    def send(self, call, name, wait_s=0.02):
        call.reply = self.cluster.ask(name, [call.message[0], *call.message[2:]], wait_s)
        call.error = error_of(call.reply) if call.reply else TimedOut("no reply")

    def run(self, *calls, meanwhile=lambda: None):
        """Return the last call's result. ``meanwhile`` runs after the nodes have answered, before the client knows."""
        plan = self.shortcuts.begin(calls)
        while plan.todo:
            for call in plan.todo:
                owners = self.cluster.owners(call.key or b"k")
                turn = call.spread % len(owners)
                name = next(each for each in owners[turn:] + owners[:turn] if each not in self.avoided)
                self.asked[name] += 1
                self.send(call, name)
            meanwhile()
            self.shortcuts.advance(plan)
        self.shortcuts.end(plan)
        return calls[-1].result(0)

    def __getattr__(self, name):
        return lambda *given, **options: self.run(getattr(self.requests, name)(*given, **options))

    def holds(self, key):
        """Read a key, and return whether that needed no node."""
        before = self.asked.total()
        self.get(key)
        return self.asked.total() == before
