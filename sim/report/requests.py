"""Splits a client's request and its reply into one part for each key, and puts them into words."""

from collections.abc import Iterator
from typing import Any, Final

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.namespaces.names import without_factor
from dynacache.common.wire import messages as kinds
from dynacache.common.wire.codec import Message
from dynacache.common.wire.metadata import META_SIBLINGS
from dynacache.common.wire.replies import Batched, Done, Error, Hits, Miss, Number, Result, Value
from dynacache.common.wire.requests import REQUESTS, build, field_of, single_writes
from dynacache.common.wire.rows import build as build_reply
from dynacache.common.wire.rows import unpack
from dynacache.errors import error_from_code
from dynacache.types import Level, MissReason, WriteCondition

from .labels import Marker, Subject, ValueNamer, printable, short

_CONDITIONS: Final[dict[int, str]] = {
    WriteCondition.IF_ABSENT: " if absent",
    WriteCondition.IF_PRESENT: " if present",
    WriteCondition.IF_VERSION: " if unchanged",
}
_UNMET: Final[dict[int, str]] = {
    WriteCondition.IF_ABSENT: ": the key exists",
    WriteCondition.IF_PRESENT: ": the key is absent",
    WriteCondition.IF_VERSION: ": the key has changed",
}
_REFUSED_FILL: Final = (
    ": the loaded value may be outdated, as the key may have been written or invalidated since its miss"
)
_LEVELS: Final[dict[int, str]] = {level: f" at {level}" for level in Level}
_REASONS: Final[dict[int, str]] = {
    reason: f" ({str(reason).replace('_', ' ')})" for reason in MissReason if reason is not MissReason.UNKNOWN
}


def parts_of(request: Message) -> list[tuple[Subject, Message]]:
    """Return what a request concerns, each with the request that does the same for it alone."""
    return [(without_factor(each) if isinstance(each, bytes) else each, part) for each, part in _parts(request)]


def _parts(request: Message) -> Iterator[tuple[Subject, Message]]:
    match request[0]:
        case kinds.INVALIDATE:
            yield Marker(*(field_of(request, name) for name in ("scope", "namespace", "argument"))), request
        case kinds.GET_HITS:
            level = field_of(request, "level")
            yield from ((key, build(kinds.GET, key=key, level=level)) for key in field_of(request, "keys"))
        case kinds.WRITE_MANY:
            yield from ((field_of(each, "key"), each) for each in single_writes(request))
        case kinds.BATCH:
            for kind, *fields in field_of(request, "requests"):
                yield from _parts([kind, 0, *fields])
        case kinds.TRANSACT:
            yield from ((key, request) for key in field_of(request, "keys"))
        case kind if kind != kinds.PUBLISH and "key" in REQUESTS[kind].fields:
            yield field_of(request, "key"), request


def reply_part(request: Message, reply: Message, position: int) -> Message | None:
    """Return the reply to one of `parts_of`, or None if the node leaves that key to a request of its own."""
    if reply[0] == kinds.HITS:
        hits = unpack(Hits, reply)
        flags = hits.payload_flags[position]
        if (payload := hits.payloads[position]) is not None:
            return build_reply(Value, 0, flags, payload)
        return build_reply(Miss, 0, MissReason.UNKNOWN) if flags == kinds.HIT_MISSED else None
    if reply[0] == kinds.BATCHED:
        batched = unpack(Batched, reply)
        if batched.refused is not None:
            return build_reply(Done, 0, False)
        kind, *fields = batched.answers[position]
        return [kind, 0, *fields]
    if reply[0] == kinds.RESULT and request[0] == kinds.WRITE_MANY:
        failures = {at: (code, text) for at, code, text in unpack(Result, reply).result or ()}
        return build_reply(Error, 0, *failures[position]) if position in failures else build_reply(Done, 0, True)
    return reply


def operation_of(request: Message) -> str:
    """Name a request's operation."""
    if request[0] == kinds.CALL:
        return OPERATIONS[field_of(request, "call")].name
    if request[0] == kinds.LOCK and not (field_of(request, "ttl_ms") or field_of(request, "only_asks")):
        return "unlock"
    return "exists" if _only_asks(request) else REQUESTS[request[0]].name


def action_of(request: Message, namer: ValueNamer) -> str:
    """Name a request's operation, and the value that it writes."""
    if request[0] == kinds.SET:
        return f"set {namer(field_of(request, 'payload_flags'), field_of(request, 'payload'))}"
    return operation_of(request)


def terms_of(request: Message) -> str:
    """Say what condition and consistency level a request names, to follow its action."""
    fields = REQUESTS[request[0]].fields
    condition, level = (field_of(request, name) if name in fields else 0 for name in ("condition", "level"))
    terms = " with a context" if has_context(request) else _CONDITIONS.get(condition, "")
    return terms + _LEVELS.get(level, "")


def has_context(request: Message) -> bool:
    """Return whether a request is a write that replaces only what its caller has read."""
    return request[0] in (kinds.SET, kinds.DELETE) and bool((field_of(request, "flags") or 0) & kinds.FLAG_CONTEXT)


def outcome_of(request: Message, reply: Message, namer: ValueNamer) -> tuple[str, str]:
    """Return a word for a reply, and the details that may follow it."""
    match reply[0]:
        case kinds.VALUE:
            value = unpack(Value, reply)
            siblings = (value.metadata or {}).get(META_SIBLINGS, ())
            values = [(value.payload_flags, value.payload), *((flags, payload) for flags, payload, _ in siblings)]
            return "yes" if _only_asks(request) else " | ".join(namer(*each) for each in values), ""
        case kinds.MISS:
            return "a miss", _REASONS.get(unpack(Miss, reply).reason, "")
        case kinds.DONE:
            return ("ok", "") if unpack(Done, reply).applied else ("no effect", _why_declined(request))
        case kinds.NUMBER:
            return short(unpack(Number, reply).value), ""
        case kinds.RESULT:
            return _result(unpack(Result, reply).result), ""
        case kinds.ERROR:
            error = unpack(Error, reply)
            return error_name(error.code), f": {printable(error.text)}"
    return "answered", ""


def _why_declined(request: Message) -> str:
    """The reply has no reason, so only a set says why, by its terms."""
    if request[0] != kinds.SET:
        return ""
    if field_of(request, "fill"):
        return _REFUSED_FILL
    return _UNMET.get(field_of(request, "condition"), "")


def error_name(code: int) -> str:
    """Name the class of an error code."""
    return type(error_from_code(code, "")).__name__


def _only_asks(request: Message) -> bool:
    return bool(request[0] == kinds.GET and (field_of(request, "flags") or 0) & kinds.FLAG_NO_PAYLOAD)


def _result(result: Any) -> str:
    """The members of collections are encoded, and would only look like garbage."""
    return short(result) if result is None or isinstance(result, int | float) else "ok"
