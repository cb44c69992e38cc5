"""A queue of epochs that a wider one includes, so that they can be dropped in slices.

A flush may include 50,000 tags, and dropping them at once would stall the node for a quarter of a second. An epoch that
waits here changes no answer. One that has been renewed meanwhile is skipped.
"""

from collections.abc import Callable, Mapping

import attrs

DROPPED_COUNT = 400
"""Epochs dropped in one turn, in about two milliseconds."""


@attrs.define(eq=False)
class IncludedEpochs:
    """``get`` returns an epoch by kind, namespace and argument, or 0."""

    get: Callable[[int, bytes, bytes], int]
    _waiting: dict[tuple[int, bytes], tuple[int, list[bytes]]] = attrs.field(factory=dict)
    """By kind and namespace: the including epoch, and the tags or patterns."""

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def add(self, kind: int, namespace: bytes, epochs: Mapping[bytes, int], until: int) -> None:
        """Queue those of ``epochs`` that are not newer than ``until``."""
        place = kind, namespace
        until = max(until, self._waiting.get(place, (0, []))[0])
        arguments = [argument for argument, epoch in epochs.items() if epoch <= until]
        if arguments:  # these include the ones already queued
            self._waiting[place] = until, arguments

    def take(self) -> list[tuple[int, bytes, bytes]]:
        """Return up to ``DROPPED_COUNT`` epochs to drop, as (kind, namespace, argument)."""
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
