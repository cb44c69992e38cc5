"""Handles on real node cores in virtual time: what a method returns is what nodes make of it.

What: `Cores` is a client of the mode `AtOnce` over a `FakeCluster`; every call goes to the next node.
"""

import itertools
from collections.abc import Iterator
from typing import Any

from dynacache.client.bindings import AtOnce
from dynacache.client.calls import Call
from dynacache.client.handles.typed import Typed
from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.client.steps import NextPage, Steps, perform
from tests.fake_cluster import FakeCluster


class Cores(Typed[AtOnce]):
    """A client of three nodes."""

    def __init__(self) -> None:
        self.cluster = FakeCluster(3)
        self.requests = Requests(Options(read_level="quorum"), b"client-1")
        self.calls: list[Call[Any]] = []
        self._names: Iterator[str] = itertools.cycle(self.cluster.nodes)

    def execute(self, call: Call[Any]) -> Any:
        """Ask a node."""
        self.calls.append(call)
        message = list(call.message)
        del message[1]
        reply = self.cluster.ask(next(self._names), message, 0.1)
        call.reply = reply
        assert not call.failed, reply
        return call.result(self.cluster.nodes["n1"].turn.now_ms)

    def close(self) -> None:
        """Do nothing."""

    def execute_steps(self, steps: Steps[Any]) -> Any:
        """Ask nodes, one after the other."""
        return perform(steps, lambda calls: [self.execute(call) for call in calls])

    def execute_pages(self, next_page: NextPage[Any]) -> Iterator[Any]:
        """Ask the next node for each page."""
        return itertools.chain.from_iterable(iter(lambda: self.execute_steps(next_page()), None))
