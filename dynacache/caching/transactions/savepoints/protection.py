"""Runs a loader inside a savepoint of each transaction that its caller has open.

After a failed query, PostgreSQL turns a later COMMIT into a rollback without reporting an error. So a loader's error
may be hidden only once every such transaction has been restored. Frameworks are looked up in `sys.modules`, and never
imported.

Without transaction tracking, Django and Flask-SQLAlchemy still get a savepoint. So does a SQLAlchemy session or
connection, or a psycopg connection, that is an argument, an attribute of ``self``, or a variable that the loader
captures.

The error reaches the caller if the connection is lost, a flush fails, or the loader rolls the transaction back itself.
It also does if another task has used the transaction during the load, if a Django transaction began with plain SQL, or
if an async function runs under Django's ``async_to_sync``.
"""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, TypeVar

from dynacache.caching.loading.lifecycle import TransactionLost, is_cancellation
from dynacache.caching.transactions.changes import tick
from dynacache.caching.transactions.savepoints import for_django, for_psycopg, for_sqlalchemy
from dynacache.caching.transactions.savepoints.base import InUse, ManagedSavepoint, Savepoint
from dynacache.caching.transactions.tracking import current
from dynacache.client.steps import Steps

T = TypeVar("T")

HOOKS: Final[list[Callable[[Sequence[Any]], Any]]] = []
"""The application's functions that return a savepoint for another database."""

_innermost: Final[dict[int, tuple[bytes, ...]]] = {}
"""For each resource that has a savepoint, by its id: the keys of the load that set it and of the loads around that."""


def protected(
    steps: Steps[T],
    objects: Sequence[Any],
    path: tuple[bytes, ...],
    on_unprotected: Callable[[BaseException], None],
    *,
    in_task: bool,
) -> Steps[T]:
    """Run the steps of a loader that uses some ``objects``. ``path`` has its key, after those of the loads around it.

    If they fail and a transaction is not restored, their error is raised inside a `TransactionLost`. If they fail
    without any savepoint, ``on_unprotected`` gets the error first.
    """
    begun: list[Savepoint] = []
    began_at = tick()
    with contextlib.ExitStack() as claims:
        try:
            for savepoint in _savepoints(objects, in_task):
                is_free = claims.enter_context(_claim(savepoint.resource, path))
                usable = savepoint if is_free else InUse(savepoint.resource)
                yield from _must_succeed(usable.begin())
                begun.append(usable)
                steps = usable.around(steps)
            result = yield from steps
            while begun:
                yield from _must_succeed(begun.pop().release())
        except GeneratorExit:
            raise
        except BaseException as error:
            is_restored = yield from _restore(begun, error)
            is_restored &= not any(each.disturbed_at > began_at and each.is_aborted for each in current())
            if not begun and not isinstance(error, TransactionLost):
                on_unprotected(error)
            if is_restored or is_cancellation(error) or isinstance(error, TransactionLost):
                raise
            raise TransactionLost(error) from None
    return result


def _savepoints(objects: Sequence[Any], in_task: bool) -> list[Savepoint]:
    try:
        found = [
            *for_django.find(in_task=in_task),
            *for_sqlalchemy.find(objects, in_task=in_task),
            *for_psycopg.find(objects, in_task=in_task),
        ]
        managed = [ManagedSavepoint(each) for hook in HOOKS if (each := hook(objects)) is not None]
    except Exception as error:  # a broken hook must not pass for a failed loader
        raise TransactionLost(error) from None
    found += [each for each in managed if in_task or not each.is_async]
    return list({id(each.resource): each for each in found}.values())


@contextlib.contextmanager
def _claim(resource: object, path: tuple[bytes, ...]) -> Iterator[bool]:
    """Give whether a load may set a savepoint. Savepoints must nest, which those of concurrent loads would not."""
    outer = _innermost.get(id(resource), ())
    if path[:-1][: len(outer)] != outer:
        yield False
        return
    _innermost[id(resource)] = path
    try:
        yield True
    finally:
        if outer and id(resource) in _innermost:
            _innermost[id(resource)] = outer
        else:
            _innermost.pop(id(resource), None)


def _must_succeed(steps: Steps[None]) -> Steps[None]:
    try:
        yield from steps
    except Exception as error:
        if is_cancellation(error):
            raise
        raise TransactionLost(error) from None


def _restore(savepoints: list[Savepoint], error: BaseException) -> Steps[bool]:
    """Restore every transaction, and return whether that succeeded."""
    cause = error.error if isinstance(error, TransactionLost) else error
    is_restored = True
    interruption = None
    for savepoint in reversed(savepoints):
        try:
            is_restored &= yield from savepoint.restore(cause)
        except GeneratorExit:
            raise
        except BaseException as failure:
            is_restored = False
            if is_cancellation(failure):
                interruption = failure
    if interruption is not None:
        raise interruption
    return is_restored
