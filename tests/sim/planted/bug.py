"""Planted bugs, which prove that the checkers can fail.

A ``Bug`` patches the product while ``active``, and names the invariant that must catch it. Its directed
``scenario``, written with ``Script``, must violate that invariant with the bug and hold without it.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import attrs

from dynacache.common.extensions.loading import is_compiled
from sim.runner.run import Scenario


@attrs.frozen
class Patch:
    """``wrap`` takes the original attribute of ``owner`` (a class or module) and returns its replacement."""

    owner: Any
    name: str
    wrap: Callable[[Any], Any]

    @property
    def needs_pure_build(self) -> bool:
        """Whether the owner is a compiled class, whose methods cannot be replaced."""
        return isinstance(self.owner, type) and is_compiled(self.owner.__module__)


@attrs.frozen
class Bug:
    """One planted bug."""

    name: str
    invariant: str
    """The one that must catch it."""
    description: str
    patches: tuple[Patch, ...]
    scenario: Callable[[], Scenario]
    needs: Callable[[Scenario], bool] | None = None
    """The options that the bug requires. A random seed without them counts as tried, and is not run."""


@contextmanager
def active(bug: Bug | None) -> Iterator[None]:
    """Enable a bug within a ``with`` block. None enables nothing."""
    undone: list[tuple[Any, str, Any]] = []
    try:
        for patch in bug.patches if bug is not None else ():
            definer = _definer(patch)
            original = vars(definer)[patch.name]
            undone.append((definer, patch.name, original))
            setattr(definer, patch.name, patch.wrap(original))
        yield
    finally:
        for definer, name, original in reversed(undone):
            setattr(definer, name, original)


def _definer(patch: Patch) -> Any:
    """Return the class or module that defines the attribute, which may be a base class."""
    kinds = patch.owner.__mro__ if isinstance(patch.owner, type) else (patch.owner,)
    return next((kind for kind in kinds if patch.name in vars(kind)), patch.owner)
