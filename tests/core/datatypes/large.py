"""A large collection in a record, and a counter of the pages that an operation decodes."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from random import Random
from typing import Any

import attrs
import pytest

from dynacache.common.datatypes.listings import Listing
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.core.datatypes.collections import Terms, inspect, perform
from dynacache.core.datatypes.implementations import IMPLEMENTATIONS
from dynacache.core.datatypes.members import Call, NotYet, Operate
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.core.versioning.collections import pages
from tests.core.datatypes.replicas import BY_NAME, START_MS


@attrs.define
class Large:
    """One replica. The last call took ``parts`` turns, and waited ``waited`` turns for a view."""

    record: bytes | None = None
    time: int = START_MS << 16
    parts: int = 0
    waited: int = 0
    issuer: ActorIssuer = attrs.Factory(lambda: ActorIssuer(7))
    orders: SortedViews = attrs.Factory(SortedViews.standalone)
    deltas: list[bytes] = attrs.Factory(list)

    def call(self, name: str, *arguments: Any) -> Any:
        """Run an operation to completion."""
        self.waited = 0
        while True:
            try:
                return self._call(name, *arguments)
            except NotYet:
                self.waited += 1
                self.orders.next_turn()

    def _call(self, name: str, *arguments: Any) -> Any:
        operation, result = BY_NAME[name], None
        checked = operation.check(arguments)
        if not operation.writes:
            circumstances = Call(self.time, START_MS, 7, None, Random(1))
            code = operation.type_code
            result = inspect(
                self.record, b"key", code, IMPLEMENTATIONS[operation.number], checked, circumstances, self.orders
            )
            while type(result) is Listing and not result.pack():
                pass
            return list(result) if type(result) is Listing else result
        rest: Operate | None = IMPLEMENTATIONS[operation.number]
        self.parts = 0
        while rest is not None:
            returned, rest = self.part(operation.type_code, rest, checked)
            result = returned if result is None else result + returned
        return result

    def part(self, type_code: int, operate: Operate, arguments: Sequence[Any]) -> tuple[Any, Operate | None]:
        """Run one turn of an operation, and return its result and continuation."""
        self.time += 1
        self.parts += 1
        performed = perform(
            self.record,
            b"key",
            type_code,
            operate,
            arguments,
            issuer=self.issuer,
            time=self.time,
            now_ms=START_MS,
            terms=Terms(),
            random=Random(1),
            sorted_views=self.orders,
        )
        if performed.local is not None and performed.replica is not None:
            self.record = performed.local
            self.deltas.append(performed.replica)
        return performed.result, performed.rest


@contextmanager
def pages_taken_apart(patch: pytest.MonkeyPatch) -> Iterator[list[int]]:
    """Yield a list that gains an element for each page decoded."""
    unpack, taken = pages._unpack, list[int]()

    def counting(*arguments: Any, **options: Any) -> Any:
        taken.append(1)
        return unpack(*arguments, **options)

    with patch.context() as patched:
        patched.setattr(pages, "_unpack", counting)
        yield taken


@contextmanager
def pages_per_turn(cluster: Any, patch: pytest.MonkeyPatch) -> Iterator[list[int]]:
    """Yield a list that gains the number of pages decoded in each turn of a `FakeCluster`'s nodes."""
    counts: list[int] = []
    with pages_taken_apart(patch) as taken, patch.context() as patched:
        for node in cluster.nodes.values():

            def handle(*arguments: Any, node: Any = node) -> Any:
                before = len(taken)
                effects = type(node).handle(node, *arguments)
                counts.append(len(taken) - before)
                return effects

            patched.setattr(node, "handle", handle)
        yield counts
