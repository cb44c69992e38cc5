"""The flags and channel names of Redis's keyspace notifications.

As in Redis, databases 0 to 15 have one setting and one set of channels, which are those of the default namespace. Any
other namespace has its own, in which it is database 0.
"""

import re
from typing import Final, NamedTuple

from dynacache.common.namespaces.names import DEFAULT, ZERO, qualify
from dynacache.errors import InvalidRequest
from dynacache.types import KeyChange

SETTING: Final = "notify_keyspace_events"
FLAGS: Final = "Ag$lshzxeKEtmdn"
"""The letters that Redis accepts."""
CHANNEL_PREFIX: Final = b"__key"

_SENT_CLASSES: Final = "gxe"
"""What ``A`` stands for."""
_SUPPORTED: Final = f"A{_SENT_CLASSES}KE"
_NUMBERED: Final = frozenset(map(str, range(16)))
_CHANNEL: Final = re.compile(rb"__key(?P<kind>space|event)@(?P<database>[0-9]|1[0-5])__:")


class _Event(NamedTuple):
    flag: str
    name: bytes


class Notification(NamedTuple):
    """A message about a key."""

    channel: bytes
    message: bytes


_EVENTS: Final[dict[int, _Event]] = {
    KeyChange.DELETE: _Event("g", b"del"),
    KeyChange.EXPIRE: _Event("x", b"expired"),
    KeyChange.EVICT: _Event("e", b"evicted"),
}


def are_flags(text: object) -> bool:
    """Return whether this is a value of the setting."""
    return isinstance(text, str) and not text.strip(FLAGS)


def refuse_unsent(flags: str) -> None:
    """Raise InvalidRequest if valid flags ask for a class of events that is never sent."""
    if unsent := "".join(flag for flag in FLAGS if flag in flags and flag not in _SUPPORTED):
        raise InvalidRequest(
            f"{SETTING}: got the classes {unsent}, expected some of the letters {_SUPPORTED}: only del, expired and"
            " evicted are sent"
        )


def normalized(flags: str) -> str:
    """Return valid flags as ``CONFIG GET`` reports them. Stored settings can have classes that are never sent."""
    given = set(flags)
    if "A" in given:
        given -= set(_SENT_CLASSES)
    return "".join(flag for flag in _SUPPORTED if flag in given)


def notifying_namespace(namespace: str) -> str:
    """Return the namespace that has the setting and the channels for the keys of ``namespace``."""
    return DEFAULT if namespace in _NUMBERED else namespace


def notifications_of(flags: str, change: int, namespace: str, key: bytes) -> list[Notification]:
    """Return what these flags send when a key changes."""
    event = _EVENTS.get(change)
    if event is None or not (event.flag in flags or "A" in flags):
        return []
    database = namespace.encode() if namespace in _NUMBERED else b"0"
    notifications = []
    if "K" in flags:
        notifications.append(Notification(b"__keyspace@%b__:%b" % (database, key), event.name))
    if "E" in flags:
        notifications.append(Notification(b"__keyevent@%b__:%b" % (database, event.name), key))
    return notifications


def subject_of(namespace: str, channel: bytes, message: bytes, database_zero: str = DEFAULT) -> bytes:
    """Return the qualified name that the receiver of a message must be allowed to read.

    That is the key of a notification, and the channel of any other message.
    """
    match = _CHANNEL.match(channel)
    if match is None:
        return qualify(namespace, channel)
    database = match["database"].decode()
    key = message if match["kind"] == b"event" else channel[match.end() :]
    if namespace != DEFAULT:
        return qualify(namespace, key)
    return qualify(database_zero if database == ZERO else database, key)
