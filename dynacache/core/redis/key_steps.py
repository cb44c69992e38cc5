"""Divides a ``MULTI`` whose keys are in several partitions into *steps*, each of which is isolated on one key.

All commands on a key are one step, unless a command on several keys uses the key between them. Steps on different keys
run together, in a *round*. So the number of rounds does not grow with the number of keys.

Another client may follow one key to the next: it pops an id, and reads the job. A crash may also end the transaction
between two rounds. So a step waits for the earlier steps of every lower `Stage`.
"""

import enum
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


class Stage(enum.IntEnum):
    """What a write does, in the order in which others may see it."""

    STORES = 0
    ENQUEUES = 1
    """It adds to a list, set or sorted set, where another client may find the name of a stored key."""
    REMOVES = 2
    """What it removes may have been put elsewhere, and must not be lost."""
    PUBLISHES = 3
    """It has no key, like ``PUBLISH`` and ``WAIT``."""


_ENQUEUING: Final = "LPUSH RPUSH LPUSHX RPUSHX LINSERT LMOVE BLMOVE RPOPLPUSH BRPOPLPUSH SADD SMOVE ZADD"
_REMOVING: Final = (
    "DEL UNLINK GETDEL HDEL SREM SPOP LREM LTRIM LPOP RPOP BLPOP BRPOP LMPOP BLMPOP ZREM ZREMRANGEBYRANK"
    " ZREMRANGEBYSCORE ZREMRANGEBYLEX ZPOPMIN ZPOPMAX BZPOPMIN BZPOPMAX ZMPOP BZMPOP"
)
_STAGES: Final = {
    **dict.fromkeys(_ENQUEUING.split(), Stage.ENQUEUES),
    **dict.fromkeys(_REMOVING.split(), Stage.REMOVES),
    "SPUBLISH": Stage.PUBLISHES,
}
_DIVISIBLE: Final = frozenset({"DEL", "UNLINK", "EXISTS", "TOUCH", "MGET"})
"""The commands that are divided by key, if other commands use those keys too."""
_USE_OTHER_KEYS: Final = frozenset({"SELECT", "MOVE", "SORT", "SORT_RO"})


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
    stage: Stage | None = None
    """None if it only reads."""

    def add(self, part: Part) -> None:
        """Append a command. For the stage, enqueuing counts most and removing least."""
        self.parts.append(part)
        if not part.is_read:
            stage = _stage_of(part)
            if self.stage in (None, Stage.REMOVES) or stage is Stage.ENQUEUES:
                self.stage = stage


def _stage_of(write: Part) -> Stage:
    return _STAGES.get(write.command.name, Stage.STORES) if write.keys else Stage.PUBLISHES


def in_order(commands: Iterable[Queued]) -> Iterator[list[Step]]:
    """Yield the rounds in which each command is a step of its own. Only commands of one name share a round."""
    parts = (Part(at, command, words) for at, (command, words) in enumerate(commands))
    for _, same in groupby(parts, key=lambda part: part.command.name):
        while steps := [Step(None, [part]) for part in islice(same, PAUSE_COUNT)]:
            yield steps


def by_key(commands: Sequence[Queued]) -> Script[list[list[Step]]]:
    """Return the rounds of a transaction."""
    parts = yield from _parts(commands)
    steps = yield from _steps(parts)
    schedule = _Schedule()
    for count, step in enumerate(steps, 1):
        yield from _pause(count)
        schedule.add(step)
    return schedule.rounds


@attrs.define(eq=False)
class _Schedule:
    """Puts each step into the first round that it may run in."""

    rounds: list[list[Step]] = attrs.field(factory=list)
    _first: int = 0
    """The round after the latest command that may use any key."""
    _first_of_stage: list[int] = attrs.field(factory=lambda: [0] * len(Stage))
    _latest: dict[bytes, tuple[int, Step]] = attrs.field(factory=dict)
    """The latest step on each key, behind its round."""

    def add(self, step: Step) -> None:
        keys = step.parts[0].keys
        if keys is None:
            self.rounds.append([step])
            self._first = len(self.rounds)
            return
        index = self._first if step.stage is None else max(self._first, self._first_of_stage[step.stage])
        for key in keys:
            if key in self._latest:
                earlier_index, earlier = self._latest[key]
                index = max(index, earlier_index if _are_alike(earlier, step) else earlier_index + 1)
        for key in keys:
            self._latest[key] = index, step
        if step.stage is not None:
            for later in range(step.stage + 1, len(Stage)):
                self._first_of_stage[later] = max(self._first_of_stage[later], index + 1)
        if index == len(self.rounds):
            self.rounds.append([])
        self.rounds[index].append(step)


def _are_alike(one: Step, other: Step) -> bool:
    """Return whether both are the same command on several keys. The node keeps their order, as in a pipeline."""
    return one.key is None and other.key is None and one.parts[0].command is other.parts[0].command


def _parts(commands: Sequence[Queued]) -> Script[list[Part]]:
    whole = []
    uses: Counter[bytes] = Counter()
    for at, (command, words) in enumerate(commands):
        yield from _pause(at + 1)
        keys = _keys(command, words)
        for key in keys or ():
            uses[key] += 1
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
    """Return the steps in order. One that stores stands at its first write, and any other at its last."""
    steps: dict[Step, None] = {}
    open_steps: dict[bytes, Step] = {}
    for count, part in enumerate(parts, 1):
        yield from _pause(count)
        key = part.key
        if key is not None and key in open_steps:
            step = open_steps[key]
            if not part.is_read and (step.stage is not Stage.STORES or _stage_of(part) is Stage.ENQUEUES):
                del steps[step]
        else:
            step = Step(key, [])
            if key is not None:
                open_steps[key] = step
            elif part.keys is None:
                open_steps.clear()
            else:
                for used in part.keys:
                    open_steps.pop(used, None)
        step.add(part)
        steps[step] = None
    return list(steps)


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
