"""Vector clocks, as dotted version vectors: which versions of a key supersede others, and which are concurrent.

Each write gets a *dot*: its writer (the *actor*) and that writer's next number, such as (A, 2). A key's vector clock
says which dots it has seen. If B overwrites (A, 1) with (B, 1), its clock {A: 1, B: 1} *covers* (A, 1), so a merge
drops that version. If A has meanwhile written (A, 2), neither write has seen the other, and both stay as *siblings*.

A state has a vector clock (``context``), dots beyond the vector (``cloud``), and the live versions by dot. A covered
dot without a version was superseded. See Almeida, Baquero et al. on dotted version vectors and delta-state CRDTs (arXiv
1410.2803).

``merge`` is commutative, idempotent and, except for some TTLs (``_with_ttl``), associative. It resolves no conflict.
Only ``write`` supersedes, and only what its writer saw. On each read, ``resolve`` picks the visible sibling.

A TTL is changed in place, so replicas can disagree about it. The change with the later ``ttl_time`` wins, and at equal
times the longer TTL (0 means never). It wins even against the tombstone of an earlier expiry, so a replica that missed
a change does not undo it. ``extension`` keeps an extended version from outliving its successor.

These rules work on decoded state, and the fast paths on packed records (``records/``) are tested against them. Read
``hybrid_clock.py`` next, for the timestamps that order siblings.
"""

from collections.abc import Iterable, Mapping
from typing import Final

import attrs
import msgpack

from dynacache.errors import TooManySiblings
from dynacache.versioning.actors import FLOOR, Actor, Dot
from dynacache.versioning.encoding import pack
from dynacache.versioning.hybrid_clock import COUNTER_BITS

REGISTER: Final = 1
TOMBSTONE: Final = 2
COUNTER: Final = 3
COLLECTION: Final = 4
"""Version kinds: a plain value, a delete, one actor's subtotal of a counter, and a collection's type, TTL and tags."""

RAW: Final = 1
MAY_BE_OUTLIVED: Final = 2
BLIND: Final = 4
FILL: Final = 8
EXPIRED: Final = 16
TAGGED: Final = 32
SLIDING: Final = 64
COMPRESSED: Final = 128
STAMPED: Final = 256
"""Version flags.

- RAW: the payload is bytes, not msgpack.
- MAY_BE_OUTLIVED: an older version may expire later, so this one leaves a tombstone.
- BLIND: a tombstone that competes by timestamp.
- FILL: a cache fill, which loses to any concurrent write.
- EXPIRED: the tombstone of an expiry or invalidation.
- TAGGED, SLIDING: the payload starts with tags or a sliding TTL (``attachments``).
- COMPRESSED: the client compressed the value.
- STAMPED: every change of its TTL sets ``ttl_time``, not only a shortening (protocol 4).
"""

YIELDING: Final = FILL
"""Flag of a collection created without a quorum read, and of its tombstone, which hides nothing by timestamp."""

UNEVEN: Final = RAW
"""Flag of a collection whose members may have only some of its tags."""

SIBLING_LIMIT: Final = 8
"""A coordinator refuses a write that would leave more concurrent versions. A merge has no limit."""

_NEVER: Final = 1 << 64
_APPEND_TICKS: Final = 1 << COUNTER_BITS
"""An append advances the timestamp by one tick, so its version stays this close to the one that it continues."""


@attrs.define(unsafe_hash=True)
class Version:
    """One version of a key.

    ``time`` is a hybrid timestamp. ``expire_ms`` is 0 for never, and in tombstones. ``created_ms`` is when the key, the
    tombstone or the counter cell was created. ``payload`` is the value, or a counter cell's subtotal as msgpack.
    ``ttl_time`` is the hybrid time of the last TTL change that was dated (``ttl_changes``), or 0.
    """

    kind: int
    flags: int
    time: int
    expire_ms: int
    created_ms: int
    payload: bytes
    ttl_time: int = 0

    def fields(self) -> list[int | bytes]:
        """Return the fields as a record lists them. Only protocol 2 accepts the last one."""
        fields: list[int | bytes] = [self.kind, self.flags, self.time, self.expire_ms, self.created_ms, self.payload]
        return [*fields, self.ttl_time] if self.ttl_time else fields


@attrs.define(unsafe_hash=True)
class State:
    """A replica's state for one key. Treat the mappings as immutable."""

    context: Mapping[Actor, int]
    cloud: frozenset[Dot]
    dots: Mapping[Dot, Version]


@attrs.define(unsafe_hash=True)
class Resolution:
    """What a reader sees. All tuples are newest first.

    ``base`` is the visible register, ``cells`` are the counter cells that add to it, and ``collections`` are the
    collection versions. ``winner`` is the newest of these. ``losers`` are the other live registers.
    """

    winner: Dot | None
    base: Dot | None
    cells: tuple[Dot, ...]
    losers: tuple[Dot, ...]
    collections: tuple[Dot, ...] = ()

    @property
    def parts(self) -> tuple[Dot, ...]:
        """The versions that make up a plain value or a counter."""
        return self.cells if self.base is None else (*self.cells, self.base)


EMPTY: Final = State({}, frozenset(), {})


def longest(first_ms: int, second_ms: int) -> int:
    """Return the later of two expiries, where 0 means never."""
    if first_ms == 0 or second_ms == 0:
        return 0
    return max(first_ms, second_ms)


def join_context(first: Mapping[Actor, int], second: Mapping[Actor, int]) -> dict[Actor, int]:
    """Return the smallest version vector that covers both."""
    joined = dict(first)
    for actor, n in second.items():
        if joined.get(actor, 0) < n:
            joined[actor] = n
    return joined


def clock_covers(clock: Mapping[Actor, int], dot: Dot) -> bool:
    """Return whether a version vector covers a dot, by its actor's entry or by the floor."""
    return clock.get(dot[0], 0) >= dot[1] or 0 < dot[0][0] < clock.get(FLOOR, 0)


def clock_includes(larger: Mapping[Actor, int], smaller: Mapping[Actor, int]) -> bool:
    """Return whether one version vector covers everything that another does."""
    return all(clock_covers(larger, entry) for entry in smaller.items())


def covers(state: State, dot: Dot) -> bool:
    """Return whether the state has seen the dot, as a live or a superseded version."""
    return clock_covers(state.context, dot) or dot in state.cloud


def merge(first: State, second: State) -> State:
    """Merge two replicas. A version survives if both have it, or if the other has not seen its dot."""
    dots: dict[Dot, Version] = {}
    for dot, version in first.dots.items():
        other = second.dots.get(dot)
        if other is not None:
            dots[dot] = _join_version(version, other)
        elif not covers(second, dot):
            dots[dot] = version
    news = second.dots.items()
    dots.update((dot, version) for dot, version in news if dot not in first.dots and not covers(first, dot))
    if any(version.flags & STAMPED for version in dots.values()):
        dropped = [version for side in (first, second) for dot, version in side.dots.items() if dot not in dots]
        dots = _with_latest_ttl(dots, dropped)
    context = join_context(first.context, second.context)
    return trimmed(State(context, _compact(context, first.cloud | second.cloud), dots))


def write(state: State, dot: Dot, version: Version, context: Mapping[Actor, int] | None) -> State:
    """Add a version under a new dot. It supersedes what ``context`` covers, or everything without one.

    Raises TooManySiblings above SIBLING_LIMIT concurrent values and tombstones.
    """
    joined = dict(state.context) if context is None else join_context(state.context, context)
    joined[dot[0]] = dot[1]
    dots: dict[Dot, Version] = {}
    if context is not None:
        dots = {held: other for held, other in state.dots.items() if not clock_covers(context, held)}
    dots[dot] = version
    siblings = sum(1 for other in dots.values() if other.kind < COUNTER)
    if siblings > SIBLING_LIMIT:
        raise TooManySiblings(
            f"the write would leave {siblings} concurrent versions, at most {SIBLING_LIMIT} are kept; "
            "read the key and write with the version that the read returned"
        )
    return trimmed(State(joined, _compact(joined, state.cloud), dots))


def resolve(dots: Mapping[Dot, Version], now_ms: int | None) -> Resolution:
    """Decide what a reader sees at ``now_ms``. None ignores expiry.

    Siblings are ordered by (time, actor, n). A tombstone loses to a concurrent value, unless it is BLIND and competes
    by timestamp. An expired register stays as an EXPIRED tombstone while it has siblings, so that an older one does not
    take its place. Counter cells are summed and expire together, and an expired register never hides them.
    """
    deleted = hidden = (-1, ((0, 0), 0))
    registers: list[tuple[int, Dot]] = []
    cells: list[tuple[int, Dot]] = []
    collections: list[tuple[int, Dot]] = []
    yielding = len(dots) > 1 and _fills_yield(dots)
    for dot, version in dots.items():
        key = (version.time, dot)
        if version.kind == REGISTER:
            if version.flags & FILL and yielding:
                continue
            if now_ms is not None and 0 < version.expire_ms <= now_ms:
                hidden = max(hidden, key)
            else:
                registers.append(key)
        elif version.kind == COUNTER:
            cells.append(key)
        elif version.kind == COLLECTION:
            collections.append(key)
        elif version.flags & EXPIRED:
            if version.flags & BLIND:
                hidden = max(hidden, key)
        elif version.flags & BLIND:
            deleted = max(deleted, key)
    if now_ms is not None and 0 < cells_expiry(dots) <= now_ms:
        cells.clear()
    if collections:
        if now_ms is not None and 0 < cells_expiry(dots, COLLECTION) <= now_ms:
            hidden = max(hidden, *collections)
        collections = sorted((key for key in collections if key > deleted and key > hidden), reverse=True)
    registers.sort(reverse=True)
    visible = sorted((key for key in cells if key > deleted), reverse=True)
    base = registers[0] if registers and registers[0] > deleted and registers[0] > hidden else None
    top = max(visible[:1] + collections[:1] + ([base] if base else []), default=None)
    return Resolution(
        top[1] if top else None,
        base[1] if base else None,
        tuple(dot for _, dot in visible),
        tuple(dot for _, dot in (registers[1:] if base else registers)),
        tuple(dot for _, dot in collections),
    )


def _fills_yield(dots: Mapping[Dot, Version]) -> bool:
    """Return whether fills lose to a concurrent value (live or expired) or delete."""
    return any(
        v.kind == COLLECTION
        or (v.kind == REGISTER and not v.flags & FILL)
        or (v.kind == TOMBSTONE and (not v.flags & EXPIRED or v.flags & (BLIND | YIELDING)))
        for v in dots.values()
    )


def cells_expiry(dots: Mapping[Dot, Version], kind: int = COUNTER) -> int:
    """Return the shared expiry of the counter cells or collection versions, or 0 if there is none."""
    source = ttl_source(dots, kind)
    return 0 if source is None else end_of(source)


def ttl_source(dots: Mapping[Dot, Version], kind: int = COUNTER) -> Version | None:
    """Return the version whose TTL the counter cells or collection versions share, or None if there are none.

    It has the latest TTL change. Cells also follow a change that was made to the rest of their counter. Hidden versions
    count only if there are no others.
    """
    versions = [version for version in dots.values() if version.kind == kind]
    if len(dots) < 2 or not versions:
        return versions[0] if versions else None
    others: list[Version] = []
    if len(versions) < len(dots):
        until = _hidden_until(dots, kind)
        visible = [version for dot, version in dots.items() if (version.time, dot) > until]
        versions = [version for version in visible if version.kind == kind] or versions
        if kind == COUNTER:
            others = [version for version in visible if version.flags & STAMPED and version.kind < COUNTER]
    newest = max(versions, key=lambda version: version.time)
    current = [each for each in (*versions, *others) if not (each.flags & STAMPED and _ends_before(each, newest))]
    return max(current or versions, key=_ttl_rank)


def end_of(version: Version) -> int:
    """Return when a version expires or did expire, or 0 for never."""
    return version.created_ms if version.flags & EXPIRED else version.expire_ms


def _ttl_rank(version: Version) -> tuple[int, int]:
    return version.ttl_time, end_of(version) or _NEVER


def _ends_before(ttl: Version, written: Version) -> bool:
    """Return whether one version's TTL was over when another was written, so that it must not remove that write."""
    return 0 < end_of(ttl) <= written.time >> COUNTER_BITS


def _hidden_until(dots: Mapping[Dot, Version], kind: int) -> tuple[int, Dot]:
    """Return the (time, dot) up to which a blind delete hides versions of a kind. An expiry hides collections too."""
    hidden = (-1, ((0, 0), 0))
    for dot, version in dots.items():
        if version.kind == TOMBSTONE and version.flags & BLIND and (kind == COLLECTION or not version.flags & EXPIRED):
            hidden = max(hidden, (version.time, dot))
    return hidden


def next_change(dots: Mapping[Dot, Version]) -> int:
    """Return the time of the next expiry, or 0."""
    instants = [version.expire_ms for version in dots.values() if version.kind == REGISTER]
    instants += (cells_expiry(dots), cells_expiry(dots, COLLECTION))
    return min(filter(None, instants), default=0)


def expire(state: State, now_ms: int) -> State:
    """Turn expired versions into tombstones. Returns the argument if there are none.

    Hidden counter cells and collection versions go with the visible ones, and may survive on other replicas.
    """
    sources = {kind: ttl_source(state.dots, kind) for kind in (COUNTER, COLLECTION)}
    expired: dict[Dot, Version] = {}
    for dot, version in state.dots.items():
        source = sources.get(version.kind) or version
        if version.kind != TOMBSTONE and 0 < end_of(source) <= now_ms:
            expired[dot] = _expired(version, source, now_ms)
    return State(state.context, state.cloud, {**state.dots, **expired}) if expired else state


def _expired(version: Version, source: Version, now_ms: int) -> Version:
    """Return the tombstone of a version that has expired by the TTL of ``source``."""
    if not 0 < version.expire_ms <= now_ms:
        version = attrs.evolve(version, flags=version.flags | MAY_BE_OUTLIVED)
    if version.ttl_time < source.ttl_time:  # it must beat the copy at a replica that missed the change
        version = attrs.evolve(version, expire_ms=end_of(source), ttl_time=source.ttl_time)
    tombstone = remains(version)
    if version.kind == COUNTER and version.flags & STAMPED:
        return attrs.evolve(tombstone, payload=pack([version.flags & TAGGED, version.created_ms, version.payload]))
    return tombstone


def has_subtotal(version: Version) -> bool:
    """Return whether a version is the tombstone of an expired cell that a longer TTL can still bring back."""
    return version.kind == TOMBSTONE and bool(version.payload)


def unexpired(tombstone: Version) -> Version:
    """Return the counter cell that a tombstone with a subtotal was."""
    tagged, created_ms, payload = msgpack.unpackb(tombstone.payload)
    flags = tombstone.flags & (MAY_BE_OUTLIVED | STAMPED) | tagged
    return Version(COUNTER, flags, tombstone.time, tombstone.created_ms, created_ms, payload, tombstone.ttl_time)


def is_spent(state: State) -> bool:
    """Return whether the key may be forgotten: it has only expired versions that no older one can outlive."""
    return all(v.flags & EXPIRED and not v.flags & MAY_BE_OUTLIVED for v in state.dots.values())


def outlives(dots: Mapping[Dot, Version], expire_ms: int) -> bool:
    """Return whether one of these versions, or one that they superseded, may live longer than ``expire_ms``."""
    if expire_ms == 0:
        return False
    return any(
        v.kind == TOMBSTONE or v.flags & MAY_BE_OUTLIVED or v.expire_ms == 0 or v.expire_ms > expire_ms
        for v in dots.values()
    )


def apply_touch(state: State, expire_ms: int, dot: Dot | None) -> State:
    """Extend the visible value's expiry to ``expire_ms``, without minting a dot.

    Returns the argument if ``dot`` is not part of that value, or if nothing is extended.
    """
    seen = resolve(state.dots, None)
    parts = [*seen.parts, *seen.collections]
    if dot is not None and dot != seen.base and dot not in seen.cells and dot not in seen.collections:
        return state
    raised = {part: attrs.evolve(state.dots[part], expire_ms=expire_ms) for part in parts}
    raised = {part: v for part, v in raised.items() if longest(state.dots[part].expire_ms, expire_ms) == expire_ms}
    if all(state.dots[part] == version for part, version in raised.items()):
        return state
    return State(state.context, state.cloud, {**state.dots, **raised})


def trimmed(state: State) -> State:
    """Return the canonical form of a state: below its floor, the clock names only the dots of live versions."""
    floor = state.context.get(FLOOR)
    if floor is None:
        return state
    context = {actor: n for actor, n in state.context.items() if not 0 < actor[0] < floor}
    context.update(sorted(dot for dot in state.dots if dot[0][0] < floor))
    return State(context, frozenset([dot for dot in state.cloud if dot[0][0] >= floor]), state.dots)


def remains(version: Version) -> Version:
    """Return the tombstone of an expired or invalidated version."""
    flags = version.flags & (MAY_BE_OUTLIVED | STAMPED) | EXPIRED
    if version.kind == COLLECTION and version.flags & YIELDING:
        flags |= YIELDING
    elif version.kind != COUNTER:
        flags |= BLIND
    return Version(TOMBSTONE, flags, version.time, 0, version.expire_ms, b"", version.ttl_time)


def is_confirmed(version: Version) -> bool:
    """Return whether a version is the tombstone of an expiry that a quorum has confirmed (``extension``)."""
    return version.kind == TOMBSTONE and 0 < version.created_ms <= version.ttl_time >> COUNTER_BITS


def _rank(version: Version) -> tuple[bool, int, tuple[int, int], bool, int, int, int, int, bytes]:
    """A total order over the forms that one dot's version can take. Only increments and ``pruning`` change its time."""
    is_final_cell = not version.flags & (BLIND | YIELDING) and is_confirmed(version)
    alive = version.kind != TOMBSTONE
    rest = (version.kind, version.flags, version.created_ms, version.expire_ms, version.payload)
    return (is_final_cell, version.time, _ttl_rank(version), alive, *rest)


def _join_version(first: Version, second: Version) -> Version:
    """Merge two forms of one dot's version."""
    if first == second:
        return first
    older, newer = sorted((first, second), key=_rank)
    return _with_ttl(newer, older) if (older.flags | newer.flags) & STAMPED else newer


def _with_ttl(version: Version, other: Version) -> Version:
    """Return a version with the TTL of another, if that is the later change and still applies to its content.

    The TTL of a STAMPED version merges apart from its content, so an increment or append does not undo a concurrent TTL
    change. An expired cell keeps its subtotal for that, which makes the merge of such versions converge without being
    strictly associative.

    An expired cell comes back to life, and expires again when it is stored if the new TTL is over too.
    """
    if _ttl_rank(other) <= _ttl_rank(version) or _ends_before(other, version):
        return version
    added = other.flags & MAY_BE_OUTLIVED | STAMPED
    if version.kind == TOMBSTONE:
        if is_confirmed(version):
            return version
        if not version.payload:
            return attrs.evolve(version, flags=version.flags | added, created_ms=end_of(other), ttl_time=other.ttl_time)
        version = unexpired(version)
    return attrs.evolve(version, flags=version.flags | added, expire_ms=end_of(other), ttl_time=other.ttl_time)


def _with_latest_ttl(dots: Mapping[Dot, Version], dropped: Iterable[Version]) -> dict[Dot, Version]:
    """Apply the TTL changes that were made under one dot to the versions that continue it under another.

    An appended value follows a change to the value that it has replaced. An expired cell follows a change that was
    made to its counter in time.
    """
    changed = [version for version in dropped if version.flags & STAMPED]
    source = ttl_source(dots)
    result = dict(dots)
    for dot, version in dots.items():
        if version.kind == REGISTER and version.flags & STAMPED:
            for replaced in changed:
                if 0 < version.time - replaced.time < _APPEND_TICKS:
                    result[dot] = _with_ttl(result[dot], replaced)
        elif has_subtotal(version) and source is not None and _extends_in_time(source, version):
            result[dot] = _with_ttl(version, source)
    return result


def _extends_in_time(change: Version, expired: Version) -> bool:
    """Return whether a TTL change was made before a version expired, and makes it last longer."""
    return 0 < change.ttl_time >> COUNTER_BITS < end_of(expired) < (end_of(change) or _NEVER)


def _compact(context: dict[Actor, int], cloud: frozenset[Dot]) -> frozenset[Dot]:
    """Move the dots that continue the vector into it, in place, and return the rest."""
    if not cloud:
        return cloud
    loose = []
    # A large delta has thousands of dots, nearly all of which the vector covers.
    for actor, n in sorted([dot for dot in cloud if dot[1] > context.get(dot[0], 0)]):
        if n == context.get(actor, 0) + 1:
            context[actor] = n
        else:
            loose.append((actor, n))
    return frozenset(loose)
