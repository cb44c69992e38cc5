"""Divides a ``MULTI`` whose keys are in several partitions into *steps*, each of which is isolated on one key.

Writes keep their order, because another client may follow one key to the next: it pops an id, and reads the job. So a
write to another key ends a step. Reads and deletes instead wait for the next write of their key, and join its step.
That keeps ``HGETALL`` with the ``DEL`` that drains a hash, and ``DEL`` with the ``RPUSH`` that replaces a list. A read
with no later write joins the step before it.

As in a pipeline, consecutive commands of one name have no order between their keys. Their steps form one *round*.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby, islice
from typing import Final, NamedTuple

import attrs

from dynacache.common.wire.messages import USER_KEY_LIMIT_BYTES
from dynacache.core.redis.client import Queued
from dynacache.core.redis.execution import PAUSE_COUNT
from dynacache.core.redis.plans import Script, Sleep
from dynacache.core.redis.table import READ, WRITE, Command

_DELETES: Final = frozenset({"DEL", "UNLINK"})
_DIVISIBLE: Final = _DELETES | {"MGET"}
"""The commands that are divided by key, if other commands use those keys too."""
_USE_OTHER_KEYS: Final = frozenset({"SELECT", "MOVE", "SORT", "SORT_RO"})
_READS: Final = "reads"
"""The name of the rounds that only read."""


class Part(NamedTuple):
    """A command, or what it does to one of its keys."""

    at: int
    """The command's position in the transaction."""
    command: Command
    words: Sequence[bytes]
    keys: Sequence[bytes] | None = ()
    """The keys that it uses, or None if it may use any."""

    @property
    def key(self) -> bytes | None:
        """Its key, if it has exactly one and that is valid."""
        if self.keys is None or len(self.keys) != 1:
            return None
        return self.keys[0] if _is_valid(self.keys[0]) else None

    @property
    def is_read(self) -> bool:
        """Whether it changes nothing."""
        return READ in self.command.flags


@attrs.define(eq=False)
class Step:
    """Commands that run together. Without a ``key``, it has one command."""

    key: bytes | None
    parts: list[Part]
    name: str | None
    """The name of the rounds that it may share with other steps, or None if it runs alone."""


def in_order(commands: Iterable[Queued]) -> Iterator[list[Step]]:
    """Yield the rounds in which each command is a step of its own."""
    parts = (Part(at, command, words) for at, (command, words) in enumerate(commands))
    for name, same in groupby(parts, key=lambda part: part.command.name):
        while steps := [Step(None, [part], name) for part in islice(same, PAUSE_COUNT)]:
            yield steps


def by_key(commands: Sequence[Queued]) -> Script[list[list[Step]]]:
    """Return the rounds of a transaction. No key has two steps in one round."""
    parts = yield from _parts(commands)
    steps = yield from _steps(parts)
    rounds: list[list[Step]] = []
    in_round: dict[bytes, Step] = {}
    previous = None
    for count, step in enumerate(steps, 1):
        yield from _pause(count)
        kind = step.name, step.key is None
        if kind != previous or step.name is None:
            rounds.append([])
            in_round = {}
        previous = kind
        if step.key is not None and in_round.setdefault(step.key, step) is not step:
            in_round[step.key].parts += step.parts
        else:
            rounds[-1].append(step)
    return rounds


def _parts(commands: Sequence[Queued]) -> Script[list[Part]]:
    whole = []
    uses: Counter[bytes] = Counter()
    for at, (command, words) in enumerate(commands):
        yield from _pause(at + 1)
        keys = _keys(command, words)
        uses.update(keys or ())
        whole.append(Part(at, command, words, keys))
    parts = []
    for part in whole:
        keys = part.keys or ()
        is_divisible = part.command.name in _DIVISIBLE and all(map(_is_valid, keys))
        if is_divisible and any(uses[key] > 1 for key in keys):
            for key in keys:
                parts.append(Part(part.at, part.command, (part.words[0], key), (key,)))
                yield from _pause(len(parts))
        else:
            parts.append(part)
            yield from _pause(len(parts))
    return parts


def _steps(parts: list[Part]) -> Script[list[Step]]:
    have_later_write = yield from _have_later_write(parts)
    steps: list[Step] = []
    waiting: dict[bytes, list[Part]] = {}
    latest: dict[bytes, Step] = {}  # each key's step, unless another command has used the key since
    last_write = None
    for count, (part, has_later_write) in enumerate(zip(parts, have_later_write, strict=True), 1):
        yield from _pause(count)
        key = part.key
        name = part.command.name
        if key is None:
            steps.append(Step(None, [part], name))
            for used in list(latest) if part.keys is None else part.keys:
                latest.pop(used, None)
            last_write = last_write if part.is_read else None
        elif has_later_write and (part.is_read or name in _DELETES):
            waiting.setdefault(key, []).append(part)
        elif part.is_read and key in latest:
            latest[key].parts.append(part)
        elif last_write is not None and latest.get(key) is last_write:
            last_write.parts += [*waiting.pop(key, ()), part]
            last_write.name = name if name == last_write.name else None
        else:
            latest[key] = Step(key, [*waiting.pop(key, ()), part], _READS if part.is_read else name)
            steps.append(latest[key])
            last_write = last_write if part.is_read else latest[key]
    return steps


def _have_later_write(parts: list[Part]) -> Script[list[bool]]:
    """Return for each part whether its key is written later, before a command on several keys uses it."""
    found = []
    written: set[bytes] = set()
    for count, part in enumerate(reversed(parts), 1):
        yield from _pause(count)
        key = part.key
        found.append(key in written)
        if part.keys is None:
            written.clear()
        elif key is None:
            written.difference_update(part.keys)
        elif not part.is_read:
            written.add(key)
    return found[::-1]


def _keys(command: Command, words: Sequence[bytes]) -> Sequence[bytes] | None:
    if command.name in _USE_OTHER_KEYS or "program" in command.flags:
        return None
    if command.has_keys:
        return command.keys_in(words)
    return None if READ in command.flags or WRITE in command.flags else ()


def _is_valid(key: bytes) -> bool:
    return 0 < len(key) <= USER_KEY_LIMIT_BYTES


def _pause(count: int) -> tuple[Sleep, ...]:
    return () if count % PAUSE_COUNT else (Sleep(0),)
