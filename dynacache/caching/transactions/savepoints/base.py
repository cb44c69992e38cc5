"""What every kind of savepoint does, and the kind that wraps a context manager."""

import itertools
from functools import partial
from typing import Any, Final, TypeVar

import attrs

from dynacache.caching.loading.lifecycle import is_database_error
from dynacache.client.steps import Invoke, Steps

T = TypeVar("T")

NAME_PREFIX: Final = "dynacache_"

_numbers = itertools.count(1)


def new_name() -> str:
    """Return a name that no other savepoint of this process has."""
    return f"{NAME_PREFIX}{next(_numbers)}"


@attrs.define(eq=False)
class Savepoint:
    """Protects one transaction during one load. `begin` is followed by `release` or by `restore`."""

    resource: Any
    """The connection, session or context manager."""

    def begin(self) -> Steps[None]:
        """Set the savepoint."""
        yield from ()

    def around(self, loader: Steps[T]) -> Steps[T]:
        """Return the steps that run the loader."""
        return loader

    def release(self) -> Steps[None]:
        """Keep what the loader has done."""
        yield from ()

    def restore(self, error: BaseException) -> Steps[bool]:
        """Undo a failed loader. Return whether the caller can still commit all that it had done before."""
        raise NotImplementedError


class InUse(Savepoint):
    """Sets no savepoint, because another thread or task is using the connection."""

    def restore(self, error: BaseException) -> Steps[bool]:
        """Return whether the error has left the transaction alone."""
        yield from ()
        return not is_database_error(error)


class ManagedSavepoint(Savepoint):
    """A context manager that rolls back on an exception, and raises another one if it cannot."""

    def begin(self) -> Steps[None]:
        """Enter the context."""
        yield Invoke(self.resource.__aenter__ if self.is_async else self.resource.__enter__)

    def release(self) -> Steps[None]:
        """Leave the context."""
        yield Invoke(partial(self._exit, None, None, None))

    def restore(self, error: BaseException) -> Steps[bool]:
        """Leave the context with the loader's exception."""
        try:
            yield Invoke(partial(self._exit, type(error), error, error.__traceback__))
        except Exception as raised:
            return raised is error
        return True

    @property
    def is_async(self) -> bool:
        """Whether only a task can use it."""
        return not hasattr(self.resource, "__enter__")

    def _exit(self, *details: Any) -> Any:
        return (self.resource.__aexit__ if self.is_async else self.resource.__exit__)(*details)


@attrs.define(eq=False)
class PlainSavepoint(Savepoint):
    """A savepoint in plain SQL, for a connection on which the loader may commit or roll back.

    That removes the savepoint, and PostgreSQL aborts a transaction that names a missing one. So a second savepoint
    protects each attempt to use the first.
    """

    _name: str = attrs.field(factory=new_name, init=False)

    def execute(self, statement: str) -> Any:
        """Run a statement, or return an awaitable that does."""
        raise NotImplementedError

    def begin(self) -> Steps[None]:
        """Set the savepoint."""
        yield Invoke(partial(self.execute, f"SAVEPOINT {self._name}"))

    def release(self) -> Steps[None]:
        """Release the savepoint, if it still exists."""
        yield from self.attempt("RELEASE")

    def roll_back(self, *, is_aborted: bool) -> Steps[bool]:
        """Return to the savepoint and release it. Return whether it still existed."""
        if is_aborted:
            yield Invoke(partial(self.execute, f"ROLLBACK TO SAVEPOINT {self._name}"))
        elif not (yield from self.attempt("ROLLBACK TO")):
            return False
        yield Invoke(partial(self.execute, f"RELEASE SAVEPOINT {self._name}"))
        return True

    def attempt(self, verb: str) -> Steps[bool]:
        """Release or roll back to the savepoint, in a transaction that is not aborted. Return whether it existed."""
        guard = new_name()
        yield Invoke(partial(self.execute, f"SAVEPOINT {guard}"))
        try:
            yield Invoke(partial(self.execute, f"{verb} SAVEPOINT {self._name}"))
        except Exception:
            yield Invoke(partial(self.execute, f"ROLLBACK TO SAVEPOINT {guard}"))
            yield Invoke(partial(self.execute, f"RELEASE SAVEPOINT {guard}"))
            return False
        return True
