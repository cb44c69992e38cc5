"""Races of Redis clients at different nodes, which move the same data to keys in other partitions.

Each race has keys of its own. One client fills the source, and then all clients move from it at once. An audit reads
the source and the targets after the faults have ended. In every second race, the rivals have the same target.

In a race with an *overwrite*, the last rival comes when it has begun to avoid a silent node, and then sets the source.
An earlier rival must not take that set for the only reason why its source has changed.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from ..recording.history import OperationKind
from .operations import Operation
from .redis import CLIENTS

DATA: Final = "data"


class _Kind(NamedTuple):
    fill: str
    move: str
    read: str
    overwrite: str = ""


_KINDS: Final = (
    _Kind("SET {source} data", "RENAME {source} {target}", "GET {key}"),
    _Kind("RPUSH {source} data", "RENAMENX {source} {target}", "LRANGE {key} 0 -1"),
    _Kind("RPUSH {source} data", "RPOPLPUSH {source} {target}", "LRANGE {key} 0 -1"),
    _Kind("SADD {source} data", "SMOVE {source} {target} data", "SMEMBERS {key}"),
    _Kind("HSET {source} f data", "RENAME {source} {target}", "HVALS {key}"),
    _Kind("SET {source} data", "RENAME {source} {target}", "GET {key}", overwrite="SET {source} later"),
)
_LATE_RIVAL_S: Final = 1.6
_FIRST_NUMBER: Final = 9_000_000


def source_of(index: int) -> str:
    """Return the key that a race moves from."""
    return f"race{index}:source"


def is_simultaneous(index: int) -> bool:
    """Return whether all rivals of a race begin at once."""
    return not _KINDS[index % len(_KINDS)].overwrite


def race(index: int, *, fill_s: float, move_s: float, audit_s: float) -> Iterator[Operation]:
    """Yield the operations of one race. Its rivals use the nodes ``n1``, ``n2`` and so on."""
    kind = _KINDS[index % len(_KINDS)]
    source = source_of(index)
    has_one_target = index // len(_KINDS) % 2 == 0 and not kind.overwrite
    targets = [f"race{index}:target{0 if has_one_target else client}" for client in range(CLIENTS)]
    calls = [
        ("fill", fill_s, 0, source, kind.fill.format(source=source)),
        *(
            ("move", move_s, client, target, kind.move.format(source=source, target=target))
            for client, target in enumerate(targets)
        ),
        *(("audit", audit_s, 0, key, kind.read.format(key=key)) for key in dict.fromkeys([source, *targets])),
    ]
    for place, (action, at_s, client, key, command) in enumerate(calls):
        arguments = {"race": index, "action": action, "name": key, "words": command.split()}
        arguments |= {"rounds": [], "node": f"n{client + 1}"}
        if kind.overwrite and (action, client) == ("move", CLIENTS - 1):
            arguments |= {"action": "overwrite", "then": [kind.overwrite.format(source=source).split()]}
            at_s += _LATE_RIVAL_S
        yield Operation(_FIRST_NUMBER + 10 * index + place, at_s, client, OperationKind.REDIS, b"", arguments)
