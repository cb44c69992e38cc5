"""Lets the simulator watch calls on one part of one node."""

from collections.abc import Callable
from functools import partial
from typing import Any

__all__ = ["Method", "around"]

Method = Callable[..., Any]


def around(part: object, name: str) -> Callable[[Method], None]:
    """Run the decorated function in place of a method. Its first argument is the original, which it must call."""
    return lambda wrapper: setattr(part, name, partial(wrapper, getattr(part, name)))
