"""Runs the visits of ``workload.carts``: the read, and a moment later the write with its context."""

from collections.abc import Callable
from functools import partial

import attrs

from dynacache.client.calls import Call
from dynacache.client.results import Fetched, Written
from dynacache.errors import DynacacheError
from dynacache.types import Level

from ..recording.carts import Visit
from ..recording.history import Outcome
from ..workload.carts import AUDIT
from ..workload.operations import Operation
from .consensus import ConsensusClient


@attrs.define(eq=False, repr=False)
class RunningVisit:
    """One visit, or the audit of one cart."""

    operation: Operation
    client: ConsensusClient
    record: Callable[[Visit], None]

    def start(self) -> None:
        """Read the cart."""
        level = Level.ALL if self.operation.arguments["action"] == AUDIT else None
        fetch = self.client.requests.fetch(self.operation.arguments["name"], siblings=True, level=level)
        self.client.carry(fetch, self._think)

    def _think(self, found: Fetched | DynacacheError) -> None:
        given = self.operation.arguments
        if isinstance(found, DynacacheError):
            self._record([], Outcome.FAILED)
        elif given["action"] == AUDIT:
            self._record(found.values, Outcome.OK)
        else:
            self.client.heap.after(given["thought_s"], self._write, found)

    def _write(self, found: Fetched) -> None:
        given = self.operation.arguments
        if given["action"] == "set":
            write = self.client.requests.set(given["name"], self.operation.number, context=found.version)
        else:
            write = self.client.requests.delete(given["name"], context=found.version)
        self.client.carry(write, partial(self._written, found.values, write))

    def _written(self, read: list[int], write: Call[Written], result: Written | DynacacheError) -> None:
        outcome = Outcome.OK
        if isinstance(result, DynacacheError):
            outcome = Outcome.FAILED if result.definite else Outcome.UNKNOWN
        elif len(read) > 1:
            self.client.recorder.coverage["siblings were merged"] += 1
        self._record(read, outcome, was_retried=write.uncertain is not None)

    def _record(self, read: list[int], outcome: Outcome, *, was_retried: bool = False) -> None:
        given = self.operation.arguments
        key = given["name"].encode()
        self.record(Visit(key, given["action"], self.operation.number, tuple(read), outcome, was_retried))
