"""The authorization point: what each client message needs. A token is denied whatever has no rule here.

A rule is a role and a scope, which says whether a grant covers the keys that a message can read or change. Messages
are not validated yet, so a scope must deny what it does not understand. Requests from HTTP and other gateways become
the same messages and meet the same rules.
"""

from collections.abc import Callable
from typing import Final

import attrs

from dynacache.common.namespaces.names import NAME_AT
from dynacache.common.wire import messages as kinds
from dynacache.common.wire.codec import SKIPPED
from dynacache.common.wire.marker_names import PATTERN
from dynacache.common.wire.patterns import PATTERN_LIMIT_BYTES, literal_prefix
from dynacache.common.wire.requests import REQUESTS, field_of, fields_of, only_reads, positions
from dynacache.core.events import Message
from dynacache.core.security.grants import Grant, TokenRole
from dynacache.errors import PermissionDenied

READ: Final = TokenRole.READ
WRITE: Final = TokenRole.WRITE
ADMIN: Final = TokenRole.ADMIN

Scope = Callable[[Grant, Message], bool]
MayUse = Callable[[Grant, int], bool]
"""Says whether a grant covers what the subscription with a number delivers. True if there is no such subscription."""


@attrs.frozen
class Rule:
    """What an operation needs."""

    role: TokenRole
    scope: Scope
    names_subscription: bool = False
    """Field 2 is the number of a subscription, which the token must be allowed to have opened."""


def _no_keys(grant: Grant, message: Message) -> bool:
    return True


def _everything(grant: Grant, message: Message) -> bool:
    return grant.is_unlimited


NO_KEYS: Final[Scope] = _no_keys
"""It reveals and changes no key."""
EVERYTHING: Final[Scope] = _everything
"""It concerns the whole cluster, or can reveal any key."""


def key_at(position: int) -> Scope:
    """Return the scope of a message that has a key or a key prefix at this position."""
    return lambda grant, message: grant.covers(message[position])


def _skipped_key(grant: Grant, message: Message) -> bool:
    """The key of an oversized request is reported to the tokens that cover it."""
    _, _, _, key = message
    return not key or grant.covers(key)


def keys_at(position: int) -> Scope:
    """Return the scope of a message that has a list of keys or key prefixes at this position."""
    return lambda grant, message: type(message[position]) in (list, tuple) and all(map(grant.covers, message[position]))


def _mismatched_keys(grant: Grant, message: Message) -> bool:
    return all(map(grant.covers, field_of(message, "mismatches") or ()))


def _batch(grant: Grant, message: Message) -> bool:
    return all(grant.covers(item[1]) for item in message[2])


def _program(grant: Grant, message: Message) -> bool:
    """Its coordinator checks each operation against the token that it names."""
    return field_of(message, "token") == grant.id and keys_at(2)(grant, message)


def _channels(grant: Grant, message: Message) -> bool:
    """Channels count as keys. Keyspace notifications can name any key."""
    _, head, channels, patterns, _, notifications, *_ = fields_of(message, allows_more=True)
    if notifications and not grant.is_unlimited:
        return False
    starts = [*channels, *(literal_prefix(pattern[:PATTERN_LIMIT_BYTES]) for pattern in patterns)]
    return all(grant.allows(head[NAME_AT:], start) for start in starts)


def _invalidation(grant: Grant, message: Message) -> bool:
    """A flush and a tag can reach any key of their namespace."""
    kind, namespace, pattern = fields_of(message, allows_more=True)[:3]
    prefix = literal_prefix(pattern[:PATTERN_LIMIT_BYTES]) if kind == PATTERN and type(pattern) is bytes else b""
    return grant.allows(namespace or b"", prefix)


def _reported_namespace(grant: Grant, message: Message) -> bool:
    name = field_of(message, "argument")
    return not grant.namespaces or (type(name) is str and name.encode() in grant.namespaces)


def _invalidated_namespaces(grant: Grant, message: Message) -> bool:
    """Tags and patterns can name any key of their namespace."""
    namespaces, _ = field_of(message, "argument")
    return all(grant.allows(name, b"") for name in namespaces)


def _changed_namespace(grant: Grant, message: Message) -> bool:
    """Database 0 is otherwise the default namespace, so taking its place needs access to both."""
    arguments = message[3]
    if (arguments.get("options") or {}).get("database_zero") and not grant.allows(b"", b""):
        return False
    return grant.allows(arguments["name"].encode(), b"")


_READ_KEY: Final = Rule(READ, key_at(2))
_ANY_TOKEN: Final = Rule(READ, NO_KEYS)
_OPERATOR: Final = Rule(ADMIN, EVERYTHING)

_SCOPES: Final[dict[int, Scope]] = {
    **{kind: key_at(at) for kind, at in (positions("key") | positions("prefix")).items()},
    **{kind: keys_at(at) for kind, at in positions("keys").items()},
    kinds.BATCH: _batch,
    kinds.TRANSACT: _program,
    kinds.INVALIDATE: _invalidation,
    kinds.LISTEN: _channels,
    kinds.TRACK: NO_KEYS,  # it receives only the keys that the token covers
    kinds.PING: _mismatched_keys,
    **dict.fromkeys((kinds.EVENTS, kinds.UNSUBSCRIBE, kinds.SCRIPT), NO_KEYS),
}
_USE_SUBSCRIPTION: Final = (kinds.LISTEN, kinds.EVENTS, kinds.UNSUBSCRIBE)

KINDS: Final[dict[int, Rule]] = {kinds.STAMP: _ANY_TOKEN, SKIPPED: Rule(READ, _skipped_key)} | {
    kind: Rule(TokenRole[row.role.upper()], _SCOPES[kind], kind in _USE_SUBSCRIPTION)
    for kind, row in REQUESTS.items()
    if row.role
}
"""By message kind. REPORT and COMMAND have tables of their own."""

REPORTS: Final[dict[str, Rule]] = {
    **dict.fromkeys(("alerts", "change", "handoff", "hints", "node", "ready", "repair"), _ANY_TOKEN),
    **dict.fromkeys(("backup", "statistics", "status", "strong", "table"), _ANY_TOKEN),
    **dict.fromkeys(("explain", "owners"), Rule(READ, key_at(3))),
    **dict.fromkeys(("history", "hot", "misses", "rotation", "slowlog", "summary"), Rule(READ, EVERYTHING)),
    "invalidations": Rule(READ, _invalidated_namespaces),
    **dict.fromkeys(("activity", "namespaces"), Rule(READ, _reported_namespace)),
    "sizes": Rule(READ, keys_at(3)),
    "tokens": _OPERATOR,
}

COMMANDS: Final[dict[str, Rule]] = {
    **dict.fromkeys(("drain", "handoff_limit", "join", "leave", "remove", "repair", "strong_reset"), _OPERATOR),
    **dict.fromkeys(("namespace_drop", "namespace_set"), Rule(ADMIN, _changed_namespace)),
    **dict.fromkeys(("backup_done", "token_create", "token_revoke"), _OPERATOR),
}

_BY_NAME: Final = {kinds.REPORT: REPORTS, kinds.COMMAND: COMMANDS}
_MALFORMED: Final = (AttributeError, LookupError, TypeError, ValueError)


def authorize(grant: Grant, message: Message, may_use: MayUse) -> None:
    """Raise PermissionDenied unless a token may send this message."""
    kind = message[0]
    try:
        rule = _BY_NAME[kind].get(message[2]) if kind in _BY_NAME else KINDS.get(kind)
        if kind == kinds.CALL and only_reads(message):
            rule = _READ_KEY
        elif kind == kinds.SCAN and (field_of(message, "flags") or 0) & ~kinds.FLAG_ONE_PARTITION:
            rule = _OPERATOR  # a backup
        elif kind == kinds.SCRIPT and message[2] == "flush":
            rule = Rule(WRITE, EVERYTHING)  # all namespaces share the scripts
        if (
            rule is not None
            and grant.role >= rule.role
            and rule.scope(grant, message)
            and (not rule.names_subscription or may_use(grant, message[2]))
        ):
            return
    except _MALFORMED:
        rule = None
    raise _denial(grant, rule, operation_of(message))


def require(grant: Grant, rule: Rule | None, operation: str) -> None:
    """Raise PermissionDenied unless a token meets the rule of an operation that is not a message, such as a route."""
    if rule is None or grant.role < rule.role or not rule.scope(grant, ()):
        raise _denial(grant, rule, operation)


def operation_of(message: Message) -> str:
    """Return the name of a message's operation, which contains nothing that the client chose freely."""
    if message[0] == SKIPPED:
        return "an oversized request"
    name = REQUESTS[message[0]].name if message[0] in REQUESTS else f"message kind {message[0]}"
    topic = message[2] if len(message) > 2 else None
    return f"{name} {topic}" if type(topic) is str and topic in _BY_NAME.get(message[0], ()) else name


def _denial(grant: Grant, rule: Rule | None, operation: str) -> PermissionDenied:
    if rule is None:
        reason = "the request is unknown or malformed, or needs the cluster secret"
    elif grant.role < rule.role:
        reason = f"it has the role {grant.role.name.lower()}, and this needs {rule.role.name.lower()}"
    else:
        limits = [f"namespace {each.decode() or '.'}" for each in grant.namespaces]
        limits += [f"prefix {each.decode()!r}" for each in grant.prefixes]
        reason = f"the request reaches beyond its limits ({', '.join(limits):.200})"
    return PermissionDenied(f"{operation}: not allowed for token {grant.name}: {reason}")
