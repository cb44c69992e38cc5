"""Epochs that another one includes, forgotten a slice at a time.

What: ``IncludedEpochs`` takes what a flush, or an epoch of all tags, has made superfluous, and names some of it in each
call.

Invariant: an epoch that has risen above the including one meanwhile is left out. One that still waits here changes no
answer: whatever it ends, the other has ended.

Why slices: a flush may include 50,000 tags. To drop them took a quarter of a second, in the turn that answers it.
"""

from collections.abc import Callable, Mapping

import attrs

__all__ = ["DROPPED_COUNT", "IncludedEpochs"]

DROPPED_COUNT = 400
"""Epochs dropped in one turn: some two milliseconds."""


@attrs.define(eq=False)
class IncludedEpochs:
    """What waits to be dropped. ``get`` returns an epoch by kind, namespace and argument, 0 for none."""

    get: Callable[[int, bytes, bytes], int]
    _waiting: dict[tuple[int, bytes], tuple[int, list[bytes]]] = attrs.field(factory=dict)
    """By kind and namespace the epoch that includes them, and the arguments."""

    def __bool__(self) -> bool:
        """Whether anything waits."""
        return bool(self._waiting)

    def add(self, kind: int, namespace: bytes, epochs: Mapping[bytes, int], until: int) -> None:
        """Take those of one kind, by argument, that are not younger than the epoch that includes them."""
        place = kind, namespace
        until = max(until, self._waiting.get(place, (0, []))[0])
        arguments = [argument for argument, epoch in epochs.items() if epoch <= until]
        if arguments:  # among them those that wait already
            self._waiting[place] = until, arguments

    def take(self) -> list[tuple[int, bytes, bytes]]:
        """Return the next ones to drop, as (kind, namespace, argument); ``DROPPED_COUNT`` at most."""
        taken: list[tuple[int, bytes, bytes]] = []
        room = DROPPED_COUNT
        while self._waiting and room:
            (kind, namespace), (until, arguments) = next(iter(self._waiting.items()))
            batch = arguments[-room:]
            del arguments[-room:]
            room -= len(batch)
            taken += [(kind, namespace, each) for each in batch if 0 < self.get(kind, namespace, each) <= until]
            if not arguments:
                del self._waiting[kind, namespace]
        return taken
