"""What a client remembers of its cached functions. See `dynacache.caching.keys.name_collisions`."""

import weakref
from typing import Any, Final

import attrs


@attrs.define(eq=False)
class Functions:
    """The functions that one client has decorated.

    Clients with an address in common share their keys, so they see each other's functions until they are closed.
    """

    addresses: frozenset[object] = frozenset()
    memory: str | None = None
    """The name of the client's ``memory://`` node, if it has one."""
    known: dict[Any, tuple[Any, object, Any]] = attrs.field(factory=dict)
    """By name: the first function's traits, its module, and the `ClassNames` of its arguments."""

    def sharing_keys(self) -> list["Functions"]:
        """Return these functions, and those of the open clients that have an address in common with theirs."""
        _in_use[self] = None
        return [self, *(each for each in _all_in_use() if each is not self and each.addresses & self.addresses)]

    def close(self) -> None:
        """Stop comparing with other clients."""
        self.addresses = frozenset()


def forget_functions(memory: str | None) -> None:
    """Let the clients of a ``memory://`` node define their functions anew; those of every such node for None."""
    for each in _all_in_use():
        if each.memory is not None and memory in (None, each.memory):
            each.known = {}


def _all_in_use() -> list[Functions]:
    return [each for alive in _in_use.keyrefs() if (each := alive())]


_in_use: Final["weakref.WeakKeyDictionary[Functions, None]"] = weakref.WeakKeyDictionary()
"""Not a WeakSet, which cannot be copied while another thread adds to it."""
