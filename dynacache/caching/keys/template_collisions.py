"""Keeps a call from using a key that belongs to another function's template.

The last field of a template is not encoded, so ``"user:{name}"`` gives ``user:7:posts`` for the name ``7:posts``. That
key belongs to ``"user:{name}:posts"``, which has more literal text. Templates with the same literal text share their
keys on purpose. Only the templates of this process are known.
"""

import functools
import re
import weakref
from collections.abc import Sequence

import attrs

from dynacache.caching.keys.name_collisions import sharing_keys
from dynacache.client.functions import Functions
from dynacache.errors import InvalidRequest


@attrs.define(eq=False, slots=False)
class KeyLayout:
    """The literal text of some key templates. It lives as long as their functions."""

    literals: Sequence[str]
    """The text before, between and after the fields."""
    rivals: "Sequence[weakref.ref[KeyLayout]]" = ()
    """The layouts that own a key if both can give it."""

    def check(self, key: str) -> None:
        """Raise InvalidRequest if a key of this layout belongs to another."""
        for reference in self.rivals:
            if (rival := reference()) is not None and rival._pattern.fullmatch(key):
                raise InvalidRequest(
                    f"these arguments give a key of the template {'{}'.join(rival.literals)!r}, so the functions "
                    "would return each other's results; start each template with its own prefix"
                )

    def note(self, other: "KeyLayout") -> None:
        """Become aware of a layout in the same namespace."""
        is_as_specific = sum(map(len, other.literals)) >= sum(map(len, self.literals))
        if other.literals != self.literals and is_as_specific and self._may_overlap(other):
            self.rivals = [*(each for each in self.rivals if each() not in (None, other)), weakref.ref(other)]

    def _may_overlap(self, other: "KeyLayout") -> bool:
        short_start, long_start = sorted([self.literals[0], other.literals[0]], key=len)
        short_end, long_end = sorted([self.literals[-1], other.literals[-1]], key=len)
        return long_start.startswith(short_start) and long_end.endswith(short_end)

    @functools.cached_property
    def _pattern(self) -> re.Pattern[str]:
        """Matches its keys. No field but the last contains the character that follows it."""
        first, *rest = self.literals
        fields = [f"[^{re.escape(each[0])}]*+" for each in rest[:-1]] + [".*"]
        parts = [field + re.escape(literal) for field, literal in zip(fields, rest, strict=False)]
        return re.compile(re.escape(first) + "".join(parts), re.DOTALL)


def claim_layout(functions: Functions, namespace: str, literals: Sequence[str]) -> KeyLayout:
    """Note the literal text of a key template, and return its layout."""
    layout = KeyLayout(tuple(literals))
    known: KeyLayout = functions.layouts.setdefault((namespace, layout.literals), layout)
    if known is layout:
        for each in sharing_keys(functions):
            for (others_namespace, _), other in each.layouts.copy().items():
                if others_namespace == namespace:
                    layout.note(other)
                    other.note(layout)
    return known
