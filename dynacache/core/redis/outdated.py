"""Evicts the values that a write was to replace, after it has been refused for its size.

They are outdated, and many libraries hide the error and go on reading them. A write with a condition, a script and a
transaction with ``WATCH`` evict nothing, and neither does any write in a namespace that allows no eviction.
"""

from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

from dynacache.common.wire.limits import is_size_refusal
from dynacache.common.wire.messages import USER_KEY_LIMIT_BYTES
from dynacache.core.redis import native
from dynacache.core.redis.client import Client, Queued
from dynacache.core.redis.mapping import stored_member
from dynacache.core.redis.parser import DISCARDED
from dynacache.core.redis.plans import Ask, Plan, Sleep, Steps, run
from dynacache.core.redis.replies import CommandError, Encoded, encode

_OF_ONE_KEY: Final = frozenset({b"SET", b"SETEX", b"PSETEX", b"GETSET"})
_OF_FIELDS: Final = frozenset({b"HSET", b"HMSET"})
OVERWRITES: Final = frozenset(name.decode() for name in (*_OF_ONE_KEY, *_OF_FIELDS, b"MSET"))
_CONDITIONS: Final = frozenset({b"NX", b"XX"})
_OPTIONS_AT: Final = 3
_LARGE_BYTES: Final = 1024 * 1024
"""Every node takes a value of this size."""
_ROUND_COUNT: Final = 1_024


class Target(NamedTuple):
    """A key, or a field of a hash."""

    key: bytes
    field: bytes | None = None


def targets_of(first_words: Sequence[bytes], words: Sequence[bytes], start: int = 0) -> list[Target]:
    """Return what some words of a command replace unconditionally. ``start`` is the position of the first of them."""
    name = first_words[0].upper()
    numbered = enumerate(words, start)
    targets = []
    if name in _OF_ONE_KEY and len(first_words) >= _OPTIONS_AT:
        options = first_words[_OPTIONS_AT:] if name == b"SET" else ()
        if _CONDITIONS.isdisjoint(map(bytes.upper, options)):
            targets = [Target(first_words[1])]
    elif name == b"MSET":
        targets = [Target(word) for at, word in numbered if at % 2]
    elif name in _OF_FIELDS:
        targets = [Target(first_words[1], word) for at, word in numbered if at and not at % 2 and word is not DISCARDED]
    return [target for target in targets if 0 < len(target.key) <= USER_KEY_LIMIT_BYTES]


def evict(client: Client, targets: Sequence[Target], reply: Any = None) -> Plan:
    """Return the plan that evicts targets and then gives a reply, whether that has worked or not."""
    if not targets or not client.shared.host.evicts(client.namespace):
        return reply
    requests = [
        native.delete(client.key(key), flags=client.incidental_flags())
        if field is None
        else native.call_of(client.key(key), "hash.remove", [[stored_member(field)]])
        for key, field in targets
    ]
    return Ask(requests, lambda *_: reply, takes_errors=True)


def evict_all(client: Client, commands: Sequence[Queued]) -> Steps[None]:
    """Evict what the commands of a refused transaction were to replace."""
    for at in range(0, len(commands), _ROUND_COUNT):
        part = commands[at : at + _ROUND_COUNT]
        yield from evict_in_rounds(client, [target for _, words in part for target in targets_of(words, words)])
        yield Sleep(0)


def evict_refused(client: Client, commands: Sequence[Queued], replies: Iterable[bytes]) -> Steps[None]:
    """Evict what refused commands of a transaction were to replace, unless a later one has replaced it."""
    outdated: dict[Target, None] = {}
    for (_, words), reply in zip(commands, replies, strict=True):
        if _is_refusal(reply):
            outdated |= dict.fromkeys(targets_of(words, words))
        elif outdated and not reply.startswith(b"-"):
            for target in targets_of(words, words):
                outdated.pop(target, None)
    yield from evict_in_rounds(client, list(outdated))


def _is_refusal(reply: bytes) -> bool:
    """Return whether an encoded reply refuses a write for its size."""
    return reply.startswith(b"-") and is_size_refusal(reply.decode(errors="replace"))


def evict_before(client: Client, words: Sequence[bytes], reply: Any) -> Steps[Any]:
    """Evict what a command was to replace, and then return its reply."""
    yield from evict_in_rounds(client, targets_of(words, words))
    return reply


def is_large(client: Client, words: Sequence[bytes]) -> bool:
    """Return whether a command may well be refused for its size."""
    return sum(map(len, words)) > min(_LARGE_BYTES, client.value_limit_bytes // 2)


def with_eviction(client: Client, words: Sequence[bytes], plan: Plan) -> Plan:
    """Make a plan evict after a refusal. The commands behind a large one wait, so they never see the old value."""
    if type(plan) is Ask and not is_large(client, words):
        plan.after_failure = lambda error: evict_before(client, words, error) if is_size_refusal(error.text) else None
        return plan
    return _evicting(client, words, plan)


def _evicting(client: Client, words: Sequence[bytes], plan: Plan) -> Steps[Any]:
    try:
        reply = yield from run(plan)
    except CommandError as error:
        reply = error.with_traceback(None)
    if type(reply) in (CommandError, Encoded) and _is_refusal(encode(reply, client.protocol)):
        yield from evict_in_rounds(client, targets_of(words, words))
    return reply


def evict_in_rounds(client: Client, targets: Sequence[Target]) -> Steps[None]:
    """Evict any number of targets."""
    for at in range(0, len(targets), _ROUND_COUNT):
        yield from run(evict(client, targets[at : at + _ROUND_COUNT]))
