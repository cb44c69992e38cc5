"""Savepoints on the connections that Django keeps for the calling thread."""

import sys
from collections.abc import Iterator
from typing import Any

import attrs

from dynacache.caching.loading.lifecycle import is_database_error
from dynacache.caching.transactions.savepoints.base import PlainSavepoint, Savepoint
from dynacache.client.steps import Invoke, Steps


def find(*, in_task: bool) -> Iterator[Savepoint]:
    """Yield a savepoint for each open transaction."""
    if "django.db.transaction" not in sys.modules:
        return
    if in_task and getattr(sys.modules["asgiref.sync"].AsyncToSync.executors, "current", None) is not None:
        yield _InOuterThread(object())
    for connection in _in_transaction():
        if connection.in_atomic_block:
            yield _InAtomicBlock(connection)
        elif connection.features.uses_savepoints and connection.vendor != "sqlite":  # there, a release would commit
            yield _InManualTransaction(connection)


def _in_transaction() -> list[Any]:
    if not sys.modules["django.conf"].settings.configured:
        return []
    connections = sys.modules["django.db"].connections.all(initialized_only=True)
    return [each for each in connections if each.in_atomic_block or not (each.connection is None or each.autocommit)]


@attrs.define(eq=False)
class _InAtomicBlock(Savepoint):
    _block: Any = None

    def begin(self) -> Steps[None]:
        self._block = sys.modules["django.db.transaction"].atomic(using=self.resource.alias)
        # A TestCase allows durable blocks directly inside its own.
        self._block._from_testcase = all(block._from_testcase for block in self.resource.atomic_blocks)
        yield Invoke(self._block.__enter__)

    def release(self) -> Steps[None]:
        wants_rollback = self.resource.needs_rollback
        yield Invoke(lambda: self._block.__exit__(None, None, None))
        if wants_rollback:  # that was meant for the caller's block
            self.resource.needs_rollback = True

    def restore(self, error: BaseException) -> Steps[bool]:
        yield Invoke(lambda: self._block.__exit__(type(error), error, error.__traceback__))
        connection = self.resource
        return not connection.needs_rollback and connection.features.uses_savepoints


class _InManualTransaction(PlainSavepoint):
    """Autocommit is off, so the loader may commit. An atomic block would forbid that."""

    def execute(self, statement: str) -> None:
        if statement.startswith("RELEASE") and not self.resource.features.can_release_savepoints:
            return
        with self.resource.cursor() as cursor:
            cursor.execute(statement)

    def restore(self, error: BaseException) -> Steps[bool]:
        return self.roll_back(is_aborted=is_database_error(error))


class _InOuterThread(Savepoint):
    """Under ``async_to_sync``, queries run in the waiting thread. All tasks share it, so none can set a savepoint."""

    def restore(self, error: BaseException) -> Steps[bool]:
        if not is_database_error(error):
            return True
        return not (yield Invoke(sys.modules["asgiref.sync"].sync_to_async(_in_transaction)))
