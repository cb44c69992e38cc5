"""The workload: a list of operations drawn from the options.

An operation depends only on the options and its number, so shrinking can drop one without changing the others.
Every value starts with its operation's number, so a read shows which write it saw. Half of the operations go to the
first few keys, to provoke conflicts.
"""

from typing import Any

import attrs

from dynacache.common.namespaces.names import DEFAULT, qualify
from dynacache.types import KeyChange, Level

from ..options import Options
from ..recording.history import OperationKind
from ..scenario.drawn_settings import change_of, first_of
from ..scenario.draws import Draws, Stream

_SUBSCRIPTION_NUMBER = 900_000
"""Subscriptions are numbered from here."""
_SUBSCRIBED_WITHIN_S = 6.0
_FIRST_SETTINGS_NUMBER = 950_000
"""Initial namespace settings are numbered from here."""
_CONFIGURED_WITHIN_S = 1.0
_PATTERNS = (b"k?", b"k1*", b"*2", b"k0", b"*")
_CHANGES = (15, 15, int(KeyChange.SET | KeyChange.DELETE), int(KeyChange.EXPIRE | KeyChange.EVICT))

THINK_LIMIT_S = 3.0
"""The longest time that a fill takes to load its value."""

_KEYLESS = frozenset({
    OperationKind.INVALIDATE_TAG, OperationKind.INVALIDATE_PATTERN, OperationKind.FLUSH, OperationKind.SCAN,
    OperationKind.CONFIGURE,
})  # fmt: skip
_WITHOUT_VALUE = frozenset({
    OperationKind.DELETE, OperationKind.DELETE_IF_VERSION, OperationKind.INVALIDATE_VERSION,
})  # fmt: skip

_MAY_LEAVE_LEVEL = frozenset({
    OperationKind.GET, OperationKind.SET, OperationKind.SET_IF_ABSENT, OperationKind.SET_IF_PRESENT,
    OperationKind.SET_IF_VERSION, OperationKind.GET_AND_SET,
})  # fmt: skip
"""Operations that can use the namespace's default level, because their receipt reports it."""
_WITHOUT_SESSION = frozenset({OperationKind.FILL, OperationKind.SCAN, OperationKind.CONFIGURE})
_SESSION_SHARE = 0.7


@attrs.frozen
class Operation:
    """One planned call. ``at_s`` counts from the start of the safety phase.

    ``arguments`` holds, depending on the kind:

    - ``level`` (0 for the namespace's default) and the number of the ``session``;
    - ``value``, ``ttl_s``, ``sliding``, ``tags`` and ``delta`` of a write, and ``think_s`` between the steps of a
      fill;
    - the place of the ``owner`` to send it to, if not the first, and ``many`` to send it in a WRITE_MANY;
    - ``full`` for a read that requests all metadata, and ``plain`` for a call that never asks for a receipt;
    - ``tag`` or ``pattern`` of an invalidation, and ``settings`` of a namespace;
    - ``prefix``, ``pattern`` and page size ``count`` of a scan;
    - ``prefix`` and ``changes`` of a subscription, which is replaced after ``lasts_s``.

    ``key`` is empty if there is no single key. For a subscription, ``client`` is the subscriber's index. A
    compare-and-set uses the version that its client saw last, and becomes a read if there is none.
    """

    number: int
    at_s: float
    client: int
    kind: OperationKind
    key: bytes
    arguments: dict[str, Any] = attrs.field(factory=dict)


def value_of(number: int, size: int) -> bytes:
    """Return the value that operation ``number`` writes."""
    head = b"%d:" % number
    return head + b"." * max(0, size - len(head))


def namespaces_of(options: Options) -> tuple[str, ...]:
    """Return every namespace a run uses, the default one first."""
    return (DEFAULT, *(f"s{index}" for index in range(1, options.namespaces + 1)))


def plain_key(options: Options, index: int) -> bytes:
    """Return the qualified key of a plain value."""
    return qualify(namespaces_of(options)[index % (options.namespaces + 1)], b"k%d" % index)


def tags_of(options: Options) -> tuple[bytes, ...]:
    """Return every tag a run may use."""
    return tuple(b"t%d" % index for index in range(options.tags))


def keys_of(options: Options) -> tuple[bytes, ...]:
    """Return every key a run may use, counters last."""
    plain = tuple(plain_key(options, index) for index in range(options.keys))
    return plain + tuple(b"c%d" % index for index in range(options.counters))


def draw(options: Options, draws: Draws) -> tuple[Operation, ...]:
    """Return the workload of a run, in order of time."""
    count = int(options.operations_per_s * options.duration_s)
    step_s = 1.0 / options.operations_per_s
    operations = [_operation(options, draws, number, step_s) for number in range(count)]
    if options.sessions:
        operations = [_in_session(options, draws.stream("session", each.number), each) for each in operations]
    if options.many_share:
        operations = [_in_bulk(options, draws.stream("many", each.number), each) for each in operations]
    if options.stray_share:
        operations = [_astray(options, draws.stream("stray", each.number), each) for each in operations]
    operations += [_subscription(options, draws, index) for index in range(options.subscribers)]
    operations += _first_settings(options, draws)
    return tuple(sorted(operations, key=lambda operation: operation.at_s))


def _first_settings(options: Options, draws: Draws) -> list[Operation]:
    """Return the operations that set the initial namespace settings."""
    orders = []
    for index, name in enumerate(namespaces_of(options)):
        stream = draws.stream("first settings", index)
        settings = first_of(options, stream)
        if settings:
            about = {"level": Level.QUORUM.value, "settings": settings} | ({"namespace": name.encode()} if name else {})
            at_s = round(stream.uniform(0.0, _CONFIGURED_WITHIN_S), 3)
            orders.append(Operation(_FIRST_SETTINGS_NUMBER + index, at_s, 0, OperationKind.CONFIGURE, b"", about))
    return orders


def _subscription(options: Options, draws: Draws, index: int) -> Operation:
    stream = draws.stream("subscriber", index)
    at_s = round(stream.uniform(0.0, _SUBSCRIBED_WITHIN_S), 3)
    name = stream.choice(namespaces_of(options))
    about = {"prefix": stream.choice([b"", b"", b"k", b"k1"]), "changes": stream.choice(_CHANGES)}
    about |= {"level": Level.ONE.value} | ({"namespace": name.encode()} if name else {})
    lasts_s = draws.stream("subscription lasts", index).choice([0.0, 0.0, 1.0, 5.0])
    about |= {"lasts_s": lasts_s} if lasts_s else {}
    return Operation(_SUBSCRIPTION_NUMBER + index, at_s, index, OperationKind.SUBSCRIBE, b"", about)


def _operation(options: Options, draws: Draws, number: int, step_s: float) -> Operation:
    stream = draws.stream("operation", number)
    at_s = (number + stream.uniform()) * step_s
    client = stream.integer(0, options.clients - 1)
    kind = _kind(options, stream)
    level = _level(options, stream, reads=kind is OperationKind.GET)
    arguments: dict[str, Any] = {"level": level}
    if kind in _KEYLESS:
        arguments |= _about_many(options, kind, draws, number)
        return Operation(number, at_s, client, kind, b"", arguments)
    on_counter = kind is OperationKind.INCREMENT or (
        kind is OperationKind.GET and options.counters > 0 and stream.chance(options.increment_share)
    )
    if on_counter and options.counters:
        key = b"c%d" % stream.integer(0, options.counters - 1)
    else:
        index = stream.integer(0, options.keys - 1) if stream.chance(0.5) else _skewed(options, stream)
        key = plain_key(options, index)
    if kind in _MAY_LEAVE_LEVEL and draws.stream("unnamed", number).chance(options.unnamed_share):
        arguments["level"] = 0
    if kind is OperationKind.GET:
        arguments["full"] = stream.chance(0.5)
    elif kind is OperationKind.INCREMENT:
        arguments["delta"] = stream.choice([1, 1, 1, 5, -2])
    elif kind is OperationKind.TOUCH:
        arguments["ttl_s"] = stream.uniform(options.ttl_minimum_s, options.ttl_maximum_s)
    elif kind not in _WITHOUT_VALUE:
        arguments["value"] = value_of(number, stream.integer(options.value_bytes_minimum, options.value_bytes_maximum))
        if kind is OperationKind.FILL:
            arguments["think_s"] = round(draws.stream("think", number).uniform(0.0, THINK_LIMIT_S), 3)
        elif stream.chance(options.ttl_share):
            arguments["ttl_s"] = stream.uniform(options.ttl_minimum_s, options.ttl_maximum_s)
            if draws.stream("sliding", number).chance(options.sliding_share):
                arguments["sliding"] = True
        tags = some_tags(options, draws.stream("tags", number))
        if tags:
            arguments["tags"] = tags
    return Operation(number, at_s, client, kind, key, arguments)


def _in_bulk(options: Options, stream: Stream, operation: Operation) -> Operation:
    given = operation.arguments
    is_plain = operation.kind is OperationKind.SET and "session" not in given and not given.get("sliding")
    if not is_plain or not given.get("level") or not stream.chance(options.many_share):
        return operation
    return attrs.evolve(operation, arguments=given | {"many": True})


def _astray(options: Options, stream: Stream, operation: Operation) -> Operation:
    is_plain = operation.kind in (OperationKind.SET, OperationKind.DELETE) and "session" not in operation.arguments
    if not is_plain or operation.arguments.get("level") != Level.QUORUM or not stream.chance(options.stray_share):
        return operation
    return attrs.evolve(operation, arguments=operation.arguments | {"owner": stream.integer(1, 2)})


def _in_session(options: Options, stream: Stream, operation: Operation) -> Operation:
    """Assign most operations to a session, if the run has any."""
    if operation.kind in _WITHOUT_SESSION or not stream.chance(_SESSION_SHARE):
        return operation
    session = stream.integer(0, options.sessions - 1)
    return attrs.evolve(operation, arguments=operation.arguments | {"session": session})


def some_tags(options: Options, stream: Stream) -> list[bytes]:
    """Return the tags of one write, which may be none."""
    if not stream.chance(options.tag_share):
        return []
    return sorted(stream.sample(tags_of(options), stream.weighted([(1, 3), (2, 1)])))


def _about_many(options: Options, kind: OperationKind, draws: Draws, number: int) -> dict[str, Any]:
    """Return the arguments of an operation without a single key. A scan's prefix is qualified."""
    stream = draws.stream("about", number)
    name = stream.choice(namespaces_of(options))
    if kind is OperationKind.SCAN:
        return _about_scan(name, stream)
    about: dict[str, Any] = {"namespace": name.encode()} if name else {}
    if kind is OperationKind.CONFIGURE:
        about["settings"] = change_of(options, name, stream, draws.stream("wide settings", number))
    if kind is OperationKind.INVALIDATE_TAG:
        about["tag"] = stream.choice(tags_of(options))
    elif kind is OperationKind.INVALIDATE_PATTERN:
        about["pattern"] = stream.choice(_PATTERNS)
    return about


def _about_scan(name: str, stream: Stream) -> dict[str, Any]:
    """Most scans are at level one: the others ask every owner of every partition."""
    about = {
        "prefix": qualify(name, stream.choice([b"", b"k", b"k1"])),
        "level": stream.weighted([(Level.ONE, 3), (Level.QUORUM, 2), (Level.ALL, 1)]).value,
        "count": stream.choice([1, 3, 100]),
    }
    return about | ({"pattern": stream.choice(_PATTERNS)} if stream.chance(0.5) else {})


def _skewed(options: Options, stream: Stream) -> int:
    return stream.integer(0, max(0, min(options.keys, 2) - 1))


def _kind(options: Options, stream: Stream) -> OperationKind:
    if stream.chance(options.read_share):
        return OperationKind.GET
    conditional = options.conditional_share / 5
    increments = options.increment_share if options.counters else 0.0
    rest = options.delete_share + options.conditional_share + options.touch_share + increments
    return stream.weighted(
        [
            (OperationKind.SET, max(0.1, 1.0 - rest)),
            (OperationKind.DELETE, options.delete_share),
            (OperationKind.TOUCH, options.touch_share),
            (OperationKind.INCREMENT, increments),
            (OperationKind.SET_IF_ABSENT, conditional),
            (OperationKind.SET_IF_PRESENT, conditional),
            (OperationKind.SET_IF_VERSION, conditional),
            (OperationKind.GET_AND_SET, conditional),
            (OperationKind.DELETE_IF_VERSION, conditional),
            (OperationKind.FILL, options.fill_share),
            (OperationKind.INVALIDATE_TAG, options.invalidate_share * 0.6 if options.tags else 0.0),
            (OperationKind.INVALIDATE_PATTERN, options.invalidate_share * 0.2),
            (OperationKind.FLUSH, options.invalidate_share * 0.05),
            (OperationKind.INVALIDATE_VERSION, options.invalidate_share * 0.15),
            (OperationKind.SCAN, options.scan_share),
            (OperationKind.CONFIGURE, options.configure_share),
        ]
    )


def _level(options: Options, stream: Stream, *, reads: bool) -> int:
    if stream.chance(options.level_mix):
        return stream.choice([Level.ONE, Level.QUORUM, Level.STRICT_QUORUM, Level.ALL]).value
    return options.read_level if reads else options.write_level
