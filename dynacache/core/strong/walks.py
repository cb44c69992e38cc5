"""Reads or deletes a range of registers, page by page. Scans, flushes and reconfiguration use it.

A quorum lists the names, so no chosen register is missed. Each one then goes through the proposer like any operation.
"""

from collections.abc import Callable
from typing import Final

import attrs

from dynacache.core.strong.acceptor import LIST, PAGE_COUNT
from dynacache.core.strong.group import Answers
from dynacache.core.strong.proposer import Operation, Proposer
from dynacache.core.strong.state import State
from dynacache.errors import DynacacheError, NotEnoughReplicas

_PAGE_TIMEOUT_MS: Final = 5_000


@attrs.define(eq=False)
class Walk:
    """The registers between the names ``after`` and ``before`` whose keys have a prefix. ``after`` advances."""

    proposer: Proposer
    after: bytes
    before: bytes
    prefix: bytes = b""
    live_only: bool = True
    """Skip the registers in which no acceptor of the quorum has a value."""
    deletes: bool = False
    is_wanted: Callable[[bytes], object] = bool
    count: int = PAGE_COUNT
    found: list[bytes] = attrs.field(factory=list, init=False)
    """The names in the last page that had a value."""
    _left: int = attrs.field(default=0, init=False)
    _error: DynacacheError | None = attrs.field(default=None, init=False)

    @property
    def is_finished(self) -> bool:
        """Whether the whole range has been visited."""
        return self.after == self.before

    def step(self, finished: Callable[[DynacacheError | None], None]) -> None:
        """Visit the next page. After an error, the same page is next."""
        group = self.proposer.group
        self.found = []
        self._error = None

        def listed(answers: Answers) -> None:
            if answers is None:
                finished(NotEnoughReplicas(group.why_unavailable() or "no majority of the acceptors answered"))
                return
            reached = min(last for _, last in answers)
            names = sorted({name for page, _ in answers for name in page if name <= reached and self.is_wanted(name)})
            if len(names) > self.count:
                names, reached = names[: self.count], names[self.count - 1]
            self._visit(names, reached, finished)

        if group.configuration is None:
            group.wake()
            listed(None)
        else:
            group.ask(group.configuration, LIST, (self.after, self.before, self.prefix, self.live_only), listed)

    def _visit(self, names: list[bytes], reached: bytes, finished: Callable[[DynacacheError | None], None]) -> None:
        def visited(name: bytes, result: bool | DynacacheError) -> None:
            self._left -= 1
            if isinstance(result, DynacacheError):
                self._error = result
            elif result:
                self.found.append(name)
            if not self._left:
                self.found.sort()
                self.after = self.after if self._error else reached
                finished(self._error)

        self._left = len(names) + 1
        for name in names:
            self.proposer.submit(name, Visit(name, self.deletes, visited), not self.deletes, _PAGE_TIMEOUT_MS)
        visited(b"", False)


@attrs.define(eq=False)
class Visit(Operation):
    """Finds out whether a register has a value, and may delete it."""

    name: bytes
    deletes: bool
    visited: Callable[[bytes, bool | DynacacheError], None]

    def apply(self, state: State) -> bool:
        found = state.found
        if found and self.deletes:
            state.delete()
        return found

    def finish(self, result: bool | DynacacheError) -> None:
        self.visited(self.name, result)
