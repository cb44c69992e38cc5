"""Causes: why what a store does now happens, for as long as it does.

What: ``During`` gives an observer a cause within a ``with`` statement, and then the one from before again.

Why a class and no generator: stores are cleaned and merged into all the time, and this costs a third.
"""

from typing import Protocol

from ..recording.history import StoreCause

__all__ = ["During"]


class _Observing(Protocol):
    cause: StoreCause


class During:
    """A cause for what changes within."""

    __slots__ = ("_cause", "_observer")

    def __init__(self, observer: _Observing, cause: StoreCause) -> None:
        """Prepare; nothing changes before it is entered."""
        self._observer, self._cause = observer, cause

    def __enter__(self) -> None:
        """Set the cause, and keep the one that was there."""
        observer = self._observer
        observer.cause, self._cause = self._cause, observer.cause

    def __exit__(self, *_: object) -> None:
        """Set that one again."""
        self._observer.cause = self._cause
