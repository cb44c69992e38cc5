"""Helpers that build an operation's changes.

A change replaces only the cells that it saw, so a concurrent write survives (add wins). An operation may change each
member only once, because a second change could not name the dot of the first.
"""

from collections.abc import Iterable

from dynacache.datatypes.members import Change, Members


def replaced(members: Members, member: bytes, payload: bytes) -> Change:
    """Return the change that overwrites or adds a member."""
    return Change(member, payload, tuple([cell.dot for cell in members.cells(member)]))


def extended(members: Members, member: bytes, payload: bytes) -> Change:
    """Return the change that builds on a member's content. ``payload`` includes that content."""
    return replaced(members, member, payload)._replace(takes_over=True)


def removed(members: Members, names: Iterable[bytes]) -> list[Change]:
    """Return the changes that remove those of ``names`` that exist. The names must be distinct."""
    return [Change(name, None, None) for name in members.present(names)]
