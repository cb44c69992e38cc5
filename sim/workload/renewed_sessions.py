"""Sessions whose first TTL ends within a long network partition (``long_partitions``), while one side renews them.

Each key follows a story, which its name tells the checker (I39). The *majority* is the side with two of its owners.
"""

from collections.abc import Iterator, Mapping
from itertools import count, islice
from typing import Any, Final, NamedTuple

from dynacache.common.namespaces.names import qualify, split
from dynacache.types import Level

from ..options import Options
from ..recording.history import OperationKind
from ..scenario.draws import Draws
from .long_partitions import END_S, LONG_TTL_S, SETTLED_S, Side, sides_of
from .operations import Operation

NUMBERS: Final = range(389_000, 390_000)
FIRST_MEMBER: Final = b"uuser"
FIRST_COUNT: Final = 1_000
TTL_S: Final = END_S - 8.0
SLIDING: Final = "sliding-sessions"
_DEFAULTED: Final = "expiring-sessions"
_SETTINGS: Final = {
    _DEFAULTED: {"default_ttl_ms": int(TTL_S * 1000)},
    SLIDING: {"default_ttl_ms": int(TTL_S * 1000), "sliding": True},
}
_EARLIER_S: Final = SETTLED_S + 1.0
_LATER_S: Final = SETTLED_S + 4.0
_EXPIRED_S: Final = END_S - 4.0
_SEARCHED_KEYS: Final = 400


class Step(NamedTuple):
    """One call of a story."""

    at_s: float
    kind: OperationKind
    arguments: Mapping[str, Any]
    on_minority: bool = False


class Story(NamedTuple):
    """The calls on one key, and whether its first content must be there after healing or must be gone."""

    steps: tuple[Step, ...]
    namespace: str = "sessions"
    survives: bool = True


def _add(at_s: float, member: bytes = b"upage") -> Step:
    return Step(at_s, OperationKind.CALL, {"call": "set.add", "given": [[member]]})


def _read(at_s: float) -> Step:
    return Step(at_s, OperationKind.CALL, {"call": "set.members", "given": []})


def _touch(at_s: float, ttl_s: float = LONG_TTL_S) -> Step:
    return Step(at_s, OperationKind.TOUCH, {"ttl_s": ttl_s})


def _count(at_s: float, delta: int, ttl_s: float = LONG_TTL_S) -> Step:
    return Step(at_s, OperationKind.INCREMENT, {"delta": delta, "ttl_s": ttl_s})


def _minority(step: Step) -> Step:
    return step._replace(on_minority=True)


_CREATE: Final = _add(1.6, FIRST_MEMBER)
_LOGIN: Final = (_CREATE, _touch(2.0, TTL_S))
_EARLIER_SESSION: Final = (_add(0.8, b"uformer"), Step(1.2, OperationKind.DELETE, {}))
_WRITE_AFTER_RENEWAL: Final = (_touch(_EARLIER_S), _minority(_add(_LATER_S)))
_VISITS: Final = (_read(_LATER_S), _read(END_S - 1.0))
_RENEWED_COUNTER: Final = (_count(1.6, FIRST_COUNT, TTL_S), _touch(2.0, TTL_S))

STORIES: Final[Mapping[bytes, Story]] = {
    b"written": Story((*_LOGIN, *_WRITE_AFTER_RENEWAL)),
    b"recreated": Story((*_EARLIER_SESSION, *_LOGIN, *_WRITE_AFTER_RENEWAL)),
    b"default": Story((_CREATE, *_WRITE_AFTER_RENEWAL), _DEFAULTED),
    b"sliding": Story((_CREATE, _minority(_add(_EARLIER_S)), *_VISITS), SLIDING),
    b"read": Story((_CREATE, *map(_minority, _VISITS)), SLIDING),
    b"touched": Story((*_LOGIN, *_VISITS), SLIDING),
    b"missed": Story((*_LOGIN, _minority(_touch(_EARLIER_S)), _read(_EXPIRED_S), _read(END_S + 0.5))),
    b"counted": Story((*_RENEWED_COUNTER, _minority(_count(_EARLIER_S, 1)), _count(_EXPIRED_S, 2))),
    b"ended": Story((*_LOGIN, _touch(_EARLIER_S), _minority(_touch(_LATER_S, 2.0))), survives=False),
}


def story_of(key: bytes) -> Story:
    """Return the story of one of this workload's keys."""
    _, name = split(key)
    return STORIES[name.partition(b":")[0]]


def draw(options: Options, draws: Draws) -> tuple[Operation, ...]:
    """Return the operations of every story, with each side as the minority."""
    if not (options.long_partition and options.renewed_sessions):
        return ()
    numbers = count(NUMBERS.start)
    stream = draws.stream("renewed sessions")
    operations = []
    for namespace, settings in _SETTINGS.items():
        arguments = {"level": Level.ALL.value, "namespace": namespace.encode(), "settings": settings}
        operations.append(Operation(next(numbers), 0.2, 0, OperationKind.CONFIGURE, b"", arguments))
    sides = sides_of(options)
    for minority, majority in (sides, sides[::-1]):
        for key in _keys(options, minority):
            for step in story_of(key).steps:
                client = (minority if step.on_minority else majority).client % options.clients
                at_s = round(step.at_s + stream.uniform(0.0, 0.2), 4)
                arguments = {"level": Level.QUORUM.value, **step.arguments}
                operations.append(Operation(next(numbers), at_s, client, step.kind, key, arguments))
    return tuple(each for each in operations if each.at_s < options.duration_s)


def _keys(options: Options, minority: Side) -> Iterator[bytes]:
    """Yield a key for each story that has one owner on this side."""
    for name, story in STORIES.items():
        names = (b"%b:%d:%d" % (name, minority.client, number) for number in range(_SEARCHED_KEYS))
        keys = (qualify(story.namespace, each) for each in names)
        yield from islice((key for key in keys if minority.owner_count(options, key) == 1), 1)
