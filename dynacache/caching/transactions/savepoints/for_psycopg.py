"""Savepoints on the connections of psycopg 2 and 3."""

import inspect
import sys
from collections.abc import Iterator, Sequence
from typing import Any, Final

import attrs

from dynacache.caching.transactions.savepoints.base import InUse, PlainSavepoint, Savepoint
from dynacache.client.steps import Invoke, Steps

_IDLE: Final = 0
IN_TRANSACTION: Final = 2
ABORTED: Final = 3
"""The transaction states of libpq."""


def find(objects: Sequence[Any], *, in_task: bool) -> Iterator[Savepoint]:
    """Yield a savepoint for each connection among some objects that has a transaction, or would begin one."""
    kinds = []
    if psycopg := sys.modules.get("psycopg"):
        kinds += [psycopg.Connection, psycopg.AsyncConnection] if in_task else [psycopg.Connection]
    if extensions := sys.modules.get("psycopg2.extensions"):
        kinds.append(extensions.connection)
    for each in objects:
        if not issubclass(type(each), tuple(kinds)) or each.closed:
            continue
        status = each.info.transaction_status
        if status in (IN_TRANSACTION, ABORTED):
            yield _InTransaction(each)
        elif not each.autocommit:
            yield _BeforeTransaction(each) if status == _IDLE else InUse(each)


class _BeforeTransaction(Savepoint):
    """The loader's first query begins a transaction, in which the caller would go on."""

    def restore(self, error: BaseException) -> Steps[bool]:
        if self.resource.info.transaction_status == ABORTED:
            yield Invoke(self.resource.rollback)
        return True


@attrs.define(eq=False)
class _InTransaction(PlainSavepoint):
    def execute(self, statement: str) -> Any:
        return self.resource.cursor().execute(statement)

    def release(self) -> Steps[None]:
        if self.resource.info.transaction_status == IN_TRANSACTION:
            yield from super().release()

    def restore(self, error: BaseException) -> Steps[bool]:
        status = self.resource.info.transaction_status
        if status == _IDLE:  # the loader may have rolled back
            return False
        is_aborted = status == ABORTED
        if inspect.iscoroutinefunction(self.resource.commit) and not is_aborted:
            return (yield from self.attempt("RELEASE"))  # other tasks may have written on this connection meanwhile
        return (yield from self.roll_back(is_aborted=is_aborted))
