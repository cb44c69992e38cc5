"""Invalidation by tag, pattern or namespace: one epoch in the catalogue, whatever it ends.

What: ``Invalidator`` serves ``INVALIDATE``: it dates an epoch, has the catalogue bring it to every node at the level
asked for, and answers then. It keeps the store's ``Epochs`` equal to the catalogue, and the catalogue small.

Invariants: every node that holds the same catalogue judges alike. An epoch covers all that was written before it was
called for, also by a coordinator with a fast clock. So every member is asked for its clock first, and the epoch is
dated past all of them; whoever hears of it follows, and what is written then is above it. A member that does not answer
may have written anything that clocks allow: then the epoch is dated ``max_clock_skew_ms`` ahead, and takes with it what
is written in that window. With ``strict`` off nobody is asked, and it is dated now.

An epoch leaves the catalogue only when its absence changes nothing: another one includes it (a flush those of its
namespace that are not younger, all tags single ones), or no copy but a stale one can have missed it, after the time for
which deletes are remembered. Both are functions of names and stamps, so nodes agree on what they keep; a node keeps
it longer only while its store is unswept, or while it has a stale or a warming copy.

Limits: beyond ``tag_epochs_limit`` tags the oldest quarter becomes one epoch of all tags for each namespace: too much
is invalid then, never too little. Patterns that are a prefix and a star cost as little as tags: beyond
``prefix_epochs_limit`` of a namespace their oldest quarter becomes a flush of what is as old. Any other pattern beyond
``pattern_epochs_limit`` is refused; what several nodes took apart is kept up to ``_PATTERNS_TWICE`` times that, and
then the oldest become a flush.
"""

from functools import partial
from typing import Protocol

import attrs
from pyroaring import BitMap

from dynacache.cluster.metadata.included_epochs import DROPPED_COUNT, IncludedEpochs
from dynacache.coordinator.shared import Shared
from dynacache.errors import DynacacheError, InvalidRequest, Overloaded
from dynacache.events import ConnectionId, Message
from dynacache.namespaces.names import check_name
from dynacache.types import Level
from dynacache.versioning.attachments import TAG_LIMIT_BYTES
from dynacache.wire.epoch_names import ALL_TAGS, EPOCH_PREFIX, FLUSH, PATTERN, TAG, epoch_name, parse_epoch_name
from dynacache.wire.messages import DONE
from dynacache.wire.patterns import PATTERN_LIMIT_BYTES, compile_pattern, whole_prefix

__all__ = ["EpochsPort", "Invalidator", "JudgedStore"]

_PATTERNS_TWICE = 4
_FIELDS_LIMIT = 8
_RETIRE_INTERVAL_MS = 10_000
_CLOCKS_TIMEOUT_MS = 100
"""Longest wait for the clocks of members that are linked and say nothing."""


class EpochsPort(Protocol):
    """The store's ``Epochs``."""

    margin: int
    tag_count: int

    def raise_to(self, kind: int, namespace: bytes, argument: bytes, epoch: int) -> bool:
        """Take an epoch; False if one as late is known."""
        ...

    def drop(self, kind: int, namespace: bytes, argument: bytes) -> None:
        """Forget an epoch."""
        ...

    def measure(self) -> None:
        """After epochs were dropped, find what is the newest now."""
        ...

    def get(self, kind: int, namespace: bytes, argument: bytes = b"") -> int:
        """Return an epoch, 0 for none."""
        ...

    def tags(self, namespace: bytes) -> dict[bytes, int]:
        """Return the epochs of single tags."""
        ...

    def patterns(self, namespace: bytes) -> dict[bytes, int]:
        """Return the epochs of patterns that are no mere prefixes."""
        ...

    def prefixes(self, namespace: bytes) -> dict[bytes, int]:
        """Return the epochs of patterns that are a prefix and a star, by the prefix."""
        ...

    def namespaces(self) -> list[bytes]:
        """Return the namespaces that have epochs."""
        ...


class JudgedStore(Protocol):
    """The store as far as epochs are its business."""

    @property
    def epochs(self) -> EpochsPort:
        """What it judges by."""
        ...

    @property
    def stale(self) -> BitMap:
        """Partitions that have not been compared with a complete copy for nearly the grace limit."""
        ...

    @property
    def warming(self) -> BitMap:
        """Partitions that are being filled."""
        ...

    def epochs_risen(self) -> int:
        """Take note of a new epoch; return its number."""
        ...

    def has_swept(self, number: int) -> bool:
        """Tell whether nothing is held any more that had ended by the epoch of this number."""
        ...

    def epochs_dropped(self) -> None:
        """Take note that epochs are gone."""
        ...


@attrs.frozen
class _Order:
    """What a client wants to be over; ``strict``: also if it was written by a clock that is ahead."""

    kind: int
    namespace: bytes
    argument: bytes
    level: int
    timeout_ms: int
    strict: bool


@attrs.define(eq=False)
class _Answer:
    """Whoever waits for an invalidation."""

    shared: Shared
    connection: ConnectionId
    rid: int

    def finished(self, error: DynacacheError | None) -> None:
        """Answer the client."""
        if error is None:
            self.shared.effects.send(self.connection, (DONE, self.rid, True))
        else:
            self.shared.fail(self.connection, self.rid, error)


@attrs.define(eq=False)
class Invalidator:
    """Epochs of one node. ``retention_ms``: how long an epoch is kept."""

    shared: Shared
    store: JudgedStore
    retention_ms: int
    invalidations: int = 0
    folded: int = 0
    _next_retire_ms: int = 2**63
    _numbers: dict[bytes, int] = attrs.field(factory=dict)
    """By the name of an epoch the number that the store gave it."""
    _grown: dict[tuple[int, bytes], None] = attrs.field(factory=dict)
    """Kinds and namespaces that have not been held against their limits since an epoch was added."""
    _retiring: list[bytes] = attrs.field(factory=list)
    """Names of epochs whose time is over."""
    _included: IncludedEpochs = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        """Follow the catalogue."""
        self._included = IncludedEpochs(self.store.epochs.get)
        self.store.epochs.margin = 2 * self.shared.clock.max_skew_ms << 16
        self.shared.catalogue.accepts.append(self._accepts)
        self.shared.catalogue.listeners.append(self._learned)
        self.shared.catalogue.dropped.append(self._dropped)

    # Requests

    def serve(self, connection: ConnectionId, message: Message, hops: int = 0) -> None:
        """Serve INVALIDATE: here and everywhere; the answer comes when the level is reached. Raises errors of the tree
        with nothing changed."""
        order, answer = self._order(message), _Answer(self.shared, connection, message[1])
        if order.kind == PATTERN:
            self._require_room(order)
        self.invalidations += 1
        if order.strict:
            timeout_ms = min(_CLOCKS_TIMEOUT_MS, order.timeout_ms)
            self.shared.catalogue_port.hear_clocks(timeout_ms, partial(self._date, order, answer))
        else:
            self._date(order, answer)

    def _date(self, order: _Order, answer: _Answer, unheard: DynacacheError | None = None) -> None:
        """Make the epoch. ``unheard``: some member's clock is not known, and may be ahead of ours."""
        if order.kind == PATTERN:  # others may have taken the room while clocks were asked for
            try:
                self._require_room(order)
            except DynacacheError as error:
                answer.finished(error)
                return
        clock = self.shared.clock
        clock.last += 1
        stamp = clock.last + (0 if unheard is None else clock.max_skew_ms << 16)
        entries = [(epoch_name(order.kind, order.namespace, order.argument), stamp, b"")]
        for wider in (FLUSH, ALL_TAGS):  # what includes it already must be where it would have to be
            at = self.store.epochs.get(wider, order.namespace)
            if at >= stamp and (wider == FLUSH or order.kind == TAG):
                entries.append((epoch_name(wider, order.namespace), at, b""))
        try:
            self.shared.catalogue_port.change(entries, order.level, order.timeout_ms, answer.finished)
        except DynacacheError as error:
            answer.finished(error)

    def _require_room(self, order: _Order) -> None:
        """Raise unless a pattern can be one, and be remembered."""
        compile_pattern(order.argument)
        flushed = self.store.epochs.get(FLUSH, order.namespace)  # what it includes may not be dropped yet
        active = [pattern for pattern, at in self.store.epochs.patterns(order.namespace).items() if at > flushed]
        limit = self.shared.settings.pattern_epochs_limit
        if len(active) >= limit and order.argument not in active and whole_prefix(order.argument) is None:
            raise Overloaded(
                f"pattern: {len(active)} patterns of this namespace are remembered as invalidated, the limit is"
                f" {limit}; use a tag or a prefix with one star at its end, or flush the namespace"
            )

    def _order(self, message: Message) -> _Order:
        settings = self.shared.settings
        given = [*message[2:_FIELDS_LIMIT], *(None,) * (_FIELDS_LIMIT - len(message))]
        kind, namespace, argument, level, timeout_ms, strict = given
        if len(message) > _FIELDS_LIMIT:
            raise InvalidRequest(f"invalidate: got {len(message)} fields, expected at most {_FIELDS_LIMIT}")
        if kind not in (FLUSH, TAG, PATTERN):
            raise InvalidRequest(f"invalidate: kind: got {kind!r:.80}, expected {TAG}, {PATTERN} or {FLUSH}")
        longest = {FLUSH: 0, TAG: TAG_LIMIT_BYTES, PATTERN: PATTERN_LIMIT_BYTES}[kind]
        namespace, argument = namespace or b"", argument or b""
        if type(namespace) is not bytes:
            raise InvalidRequest(f"namespace: got {namespace!r:.80}, expected the bytes of a name")
        check_name(namespace.decode("utf-8", "backslashreplace"))
        if type(argument) is not bytes or not min(1, longest) <= len(argument) <= longest:
            what = "pattern" if kind == PATTERN else "tag"
            raise InvalidRequest(f"{what}: got {argument!r:.80}, expected {min(1, longest)} to {longest} bytes")
        level, timeout_ms = level or settings.default_write_level, timeout_ms or settings.write_timeout_ms
        if type(level) is not int or not Level.ONE <= level <= Level.ALL:
            raise InvalidRequest(f"level: got {level!r:.80}, expected one, quorum, strict_quorum or all")
        if type(timeout_ms) is not int or not 0 < timeout_ms <= settings.longest_timeout_ms:
            raise InvalidRequest(f"timeout_ms: got {timeout_ms!r:.80}, expected 1 to {settings.longest_timeout_ms}")
        return _Order(kind, namespace, argument, level, timeout_ms, strict is not False)

    # The catalogue

    def _accepts(self, name: bytes, stamp: int, value: bytes) -> bool:
        """Leave out an epoch whose time is over, or that another one includes."""
        if name[:1] != EPOCH_PREFIX:
            return True
        try:
            kind, namespace, _ = parse_epoch_name(name)
        except ValueError:
            return False
        epochs = self.store.epochs
        if self._is_over(stamp) or (kind != FLUSH and stamp <= epochs.get(FLUSH, namespace)):
            return False
        return kind != TAG or stamp > epochs.get(ALL_TAGS, namespace)

    def _learned(self, name: bytes, stamp: int, value: bytes) -> None:
        """Take an epoch, whoever made it."""
        if name[:1] != EPOCH_PREFIX:
            return
        kind, namespace, argument = parse_epoch_name(name)
        epochs = self.store.epochs
        self._next_retire_ms = min(self._next_retire_ms, (stamp >> 16) + self.retention_ms + _RETIRE_INTERVAL_MS)
        if epochs.raise_to(kind, namespace, argument, stamp):
            if kind in (FLUSH, ALL_TAGS):
                self._find_included(kind, namespace, stamp)
            self._numbers[name] = self.store.epochs_risen()
            if kind in (TAG, PATTERN):
                self._grown[kind, namespace] = None
                self._fold()

    def _fold(self) -> None:
        """Keep to the limits where epochs were added; not while some wait to be dropped, as those count still."""
        while self._grown and not self.is_forgetting:
            (kind, namespace), _ = self._grown.popitem()
            if kind == PATTERN:
                self._fold_patterns(namespace)
            elif self.store.epochs.tag_count > self.shared.settings.tag_epochs_limit:
                self._fold_tags()

    def _find_included(self, kind: int, namespace: bytes, stamp: int) -> None:
        """Forget what a flush, or an epoch of all tags, includes; what is too much for one turn in the next ticks."""
        epochs = self.store.epochs
        self._included.add(TAG, namespace, epochs.tags(namespace), stamp)
        if kind == FLUSH:
            prefixes = {prefix + b"*": at for prefix, at in epochs.prefixes(namespace).items()}
            self._included.add(PATTERN, namespace, epochs.patterns(namespace) | prefixes, stamp)
            self._included.add(ALL_TAGS, namespace, {b"": epochs.get(ALL_TAGS, namespace)}, stamp)
        self._drop_included()

    def _drop_included(self) -> None:
        self._drop(self._included.take())
        if not self._included:  # to measure goes through all that are left, and only saves work later
            self._measure()

    def _drop(self, found: list[tuple[int, bytes, bytes]]) -> None:
        epochs, catalogue = self.store.epochs, self.shared.catalogue
        for kind, namespace, argument in found:
            epochs.drop(kind, namespace, argument)
            catalogue.drop(epoch_name(kind, namespace, argument))

    def _measure(self) -> None:
        self.store.epochs.measure()
        self.store.epochs_dropped()

    def _fold_tags(self) -> None:
        """Make one epoch of all tags of the oldest quarter, for each namespace, unless there are few enough without
        those whose time is over: what is folded must not be."""
        epochs = self.store.epochs
        limit = self.shared.settings.tag_epochs_limit
        self._retire(epochs.tag_count - limit)
        if epochs.tag_count <= limit:
            return
        listed = sorted((at, namespace) for namespace in epochs.namespaces() for at in epochs.tags(namespace).values())
        newest = {namespace: at for at, namespace in listed[: max(len(listed) - limit, len(listed) // 4)]}
        self.folded += 1
        for namespace in sorted(newest):
            self.shared.catalogue.merge(epoch_name(ALL_TAGS, namespace), newest[namespace], b"")

    def _fold_patterns(self, namespace: bytes) -> None:
        """Make a flush of the oldest prefixes of a namespace where there are too many, and of the oldest of its other
        patterns where nodes apart took far too many."""
        epochs, settings = self.store.epochs, self.shared.settings
        if (excess := len(epochs.prefixes(namespace)) - settings.prefix_epochs_limit) > 0:
            self._retire(excess)
        prefixes, patterns = epochs.prefixes(namespace), epochs.patterns(namespace)
        too_many = len(prefixes) - settings.prefix_epochs_limit
        folded = max(too_many, len(prefixes) // 4 + 1) if too_many > 0 else 0
        surplus = max(0, len(patterns) - _PATTERNS_TWICE * settings.pattern_epochs_limit)
        stamps = sorted(prefixes.values())[:folded] + sorted(patterns.values())[:surplus]
        if stamps:
            self.folded += 1
            self.shared.catalogue.merge(epoch_name(FLUSH, namespace), max(stamps), b"")

    # Time

    @property
    def is_forgetting(self) -> bool:
        """Whether epochs wait to be dropped, so that ``tick`` is wanted soon."""
        return bool(self._included)

    def tick(self) -> None:
        """Forget epochs whose time is over, and that have nothing left to end here.

        A stale copy learns of them when their time is nearly over, or past it. Forgotten before the sweep has come to
        it, a value would be alive again, and repair would bring it to those who had let it go (seed 4537).
        """
        if self._included:
            self._drop_included()
        if self.shared.now_ms >= self._next_retire_ms:
            self._retire()
        self._fold()

    def _retire(self, wanted_count: int = 0) -> None:
        """Drop a slice of the epochs whose time is over; a larger one where more are wanted, lest others are folded."""
        if self._takes_from_stale_copies():
            return
        entries, count = self.shared.catalogue.entries, max(DROPPED_COUNT, wanted_count)
        latest = self.shared.now_ms - self.retention_ms << 16
        found = self._retiring or [
            name for name, (at, _) in entries.items() if at < latest and name[:1] == EPOCH_PREFIX
        ]
        self._retiring = found[count:]
        over = [name for name in found[:count] if name in entries and entries[name][0] < latest]
        self._drop([parse_epoch_name(name) for name in over if self.store.has_swept(self._numbers.get(name, 0))])
        if self._retiring:  # with the next tick
            self._next_retire_ms = self.shared.now_ms
            return
        if found:
            self._measure()
        stamps = [stamp for name, (stamp, _) in entries.items() if name[:1] == EPOCH_PREFIX]
        oldest_ms = min(stamps, default=2**63 << 16) >> 16
        self._next_retire_ms = max(self.shared.now_ms, oldest_ms + self.retention_ms) + _RETIRE_INTERVAL_MS

    def _dropped(self, name: bytes) -> None:
        """Follow the catalogue where others have dropped an entry of it: a wrong clock had dated it."""
        self._numbers.pop(name, None)
        epochs = self.store.epochs
        if name[:1] == EPOCH_PREFIX and epochs.get(*parse_epoch_name(name)):
            epochs.drop(*parse_epoch_name(name))
            epochs.measure()
            self.store.epochs_dropped()

    def statistics(self) -> dict[str, int]:
        """Return counters and gauges."""
        return {"invalidations": self.invalidations, "epochs_folded": self.folded}

    def _is_over(self, stamp: int) -> bool:
        """Tell whether nobody can bring what an epoch ended any more."""
        return self.shared.now_ms - (stamp >> 16) > self.retention_ms and not self._takes_from_stale_copies()

    def _takes_from_stale_copies(self) -> bool:
        """Tell whether values of any age may still come here. Copies that are all stale bring each other everything
        (seed 716), and fill a warming one where no complete copy is left (seed 301)."""
        return bool(self.store.stale or self.store.warming)
