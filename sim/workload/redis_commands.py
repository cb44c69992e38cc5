"""What Redis commands do to each key, in the terms of the history, so that the existing checkers cover them.

A key whose name ends in ``n`` is a counter. A move is a removal from one key and an addition to another, and both name
the other key as ``moved``. A pop that finds nothing is a read of an empty list. Members are recorded as they are
stored, which is how the final reads see them.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from dynacache.common.namespaces.names import qualify
from dynacache.core.redis.mapping import namespace_of_database, stored_element, stored_member

from ..recording.history import OperationKind

NO_REPLY: Final = object()
"""Stands for the reply of a command that failed, or whose outcome is unknown."""
NO_SUCH_KEY: Final = "ERR no such key"


@attrs.frozen
class Effect:
    """What a command did to one key. The fields are those of an ``OperationRecord``."""

    kind: OperationKind
    key: bytes
    result: Any = None
    arguments: dict[str, Any] = attrs.field(factory=dict)


def key_in(database: int, name: str) -> bytes:
    """Return a qualified key."""
    return qualify(namespace_of_database(database), name.encode())


def effects_of(database: int, words: Sequence[str], reply: Any) -> list[Effect]:
    """Return a command's effects, given its reply or `NO_REPLY`."""
    return _EFFECTS[words[0]](_Command(database, words[1:], reply))


@attrs.frozen
class _Command:
    database: int
    given: Sequence[str]
    reply: Any

    def key(self, at: int = 0) -> bytes:
        return key_in(self.database, self.given[at])

    def result(self, convert: Callable[[Any], Any]) -> Any:
        return None if self.reply is NO_REPLY else convert(self.reply)

    def call(self, at: int, name: str, given: list[Any], result: Any, **more: Any) -> Effect:
        return Effect(OperationKind.CALL, self.key(at), result, {"call": name, "given": given, **more})


def _read(key: bytes, value: bytes | None) -> Effect:
    return Effect(OperationKind.GET, key, int(value) if value is not None and key.endswith(b"n") else value)


def _get(command: _Command) -> list[Effect]:
    return [_read(command.key(), command.result(lambda value: value))]


def _mget(command: _Command) -> list[Effect]:
    values = command.result(list) or [None] * len(command.given)
    return [_read(key_in(command.database, name), value) for name, value in zip(command.given, values, strict=True)]


def _written(command: _Command, at: int, value: str, **more: Any) -> Effect:
    result = command.result(lambda reply: reply == "OK")
    return Effect(OperationKind.SET, command.key(at), result, {"value": value.encode(), **more})


def _set(command: _Command) -> list[Effect]:
    lasting = {"ttl_s": int(command.given[3]) / 1000} if "PX" in command.given else {}
    return [_written(command, 0, command.given[1], **lasting)]


def _mset(command: _Command) -> list[Effect]:
    return [_written(command, at, command.given[at + 1]) for at in range(0, len(command.given), 2)]


def _rename(command: _Command) -> list[Effect]:
    """The source is written once, with its own name as the value. A reply of None says that it was missing."""
    if command.reply is None:
        return [_read(command.key(), None)]
    deleted = Effect(OperationKind.DELETE, command.key(), command.result(bool))
    return [_written(command, 1, command.given[0]), deleted]


def _delete(command: _Command) -> list[Effect]:
    return [Effect(OperationKind.DELETE, command.key(), command.result(bool))]


def _increment(command: _Command) -> list[Effect]:
    delta = int(command.given[1]) if len(command.given) > 1 else 1
    return [Effect(OperationKind.INCREMENT, command.key(), command.result(int), {"delta": delta})]


def _expire(command: _Command) -> list[Effect]:
    return [Effect(OperationKind.TOUCH, command.key(), command.result(bool), {"ttl_s": int(command.given[1]) / 1000})]


def _push(command: _Command) -> list[Effect]:
    return [command.call(0, "list.push_right", [[stored_element(command.given[1].encode())]], command.result(int))]


def _range(command: _Command) -> list[Effect]:
    return [command.call(0, "list.range", [], command.result(lambda found: list(map(stored_element, found))))]


def _pop(command: _Command) -> list[Effect]:
    if command.reply is None:
        return [command.call(0, "list.range", [], [])]
    popped = command.result(lambda reply: [stored_element(reply[1] if type(reply) is list else reply)])
    return [command.call(0, "list.pop_left", [1], popped)]


def _move_element(command: _Command) -> list[Effect]:
    if command.reply is None:
        return [command.call(0, "list.range", [], [], moved=command.key(1))]
    moved = command.result(lambda element: [stored_element(element)])
    return [
        command.call(0, "list.pop_left", [1], moved, moved=command.key(1)),
        command.call(1, "list.push_right", [moved or []], None, moved=command.key(0)),
    ]


def _member(command: _Command) -> list[Any]:
    return [[stored_member(command.given[-1].encode())]]


def _add(command: _Command) -> list[Effect]:
    return [command.call(0, "set.add", _member(command), command.result(int))]


def _remove(command: _Command) -> list[Effect]:
    return [command.call(0, "set.remove", _member(command), command.result(int))]


def _members(command: _Command) -> list[Effect]:
    return [command.call(0, "set.members", [], command.result(lambda found: list(map(stored_member, found))))]


def _move_member(command: _Command) -> list[Effect]:
    removed = command.call(0, "set.remove", _member(command), command.result(int), moved=command.key(1))
    added = command.call(1, "set.add", _member(command), None, moved=command.key(0))
    return [removed] if command.reply == 0 else [removed, added]


def _store_union(command: _Command) -> list[Effect]:
    sources = [command.key(at) for at in range(1, len(command.given))]
    return [command.call(0, "set.add", [[]], command.result(int), copied=sources)]


_EFFECTS: Final[dict[str, Callable[[_Command], list[Effect]]]] = {
    "GET": _get,
    "MGET": _mget,
    "SET": _set,
    "MSET": _mset,
    "RENAME": _rename,
    "DEL": _delete,
    "INCR": _increment,
    "INCRBY": _increment,
    "PEXPIRE": _expire,
    "RPUSH": _push,
    "LRANGE": _range,
    "LPOP": _pop,
    "BLPOP": _pop,
    "LMOVE": _move_element,
    "BLMOVE": _move_element,
    "SADD": _add,
    "SREM": _remove,
    "SMEMBERS": _members,
    "SMOVE": _move_member,
    "SUNIONSTORE": _store_union,
}
