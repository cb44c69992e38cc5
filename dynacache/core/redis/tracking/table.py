"""Which connections of a listener may have cached which keys. Keys here are qualified with their namespace.

A key is tracked before its read starts. If it is invalidated before the reply is written, the invalidation is repeated
behind the reply, so a read that races with a change never stays cached.

Only a reply can say which keys a script has used, or which change a write has made. While a connection awaits such a
reply, its reports are held back.

Some clients fail on the null invalidation, which Redis sends only for a flush. So keys are named wherever possible.

The table takes at most 1/32 of the memory limit, and at most 32 MiB. When it is full, the keys that were tracked first
are invalidated.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Sequence
from typing import Final

import attrs

from dynacache.common.namespaces.names import DEFAULT, namespace_of, user_key
from dynacache.common.wire.messages import ERROR
from dynacache.common.wire.metadata import META_KEY_STATES
from dynacache.core.coordinator.local.named_changes import FLUSHED, Subject
from dynacache.core.events import Message
from dynacache.core.redis.tracking.own_changes import OwnChanges
from dynacache.errors import RequestError, error_from_code

LIMIT_BYTES: Final = 32 * 1024 * 1024
ENTRY_BYTES: Final = 400
"""The memory of one key of one connection, without its name."""
_HELD_LIMIT_COUNT: Final = 16_384
"""The changes that a connection holds back. All connections share their memory."""
_NAMES_LIMIT_BYTES: Final = 4 * 1024 * 1024
"""The most that is sent in place of a null invalidation."""

Changes = Sequence[tuple[Subject, int]]


def plain_key(key: bytes) -> bytes:
    """Return a key as Redis clients name it."""
    return key if key[0] else user_key(key)


@attrs.frozen
class Options:
    """The options of ``CLIENT TRACKING ON``."""

    bcast: bool = False
    optin: bool = False
    optout: bool = False
    noloop: bool = False
    redirect: int = 0
    prefixes: tuple[bytes, ...] = ()


@attrs.define(eq=False)
class _Read:
    """A command whose reply has not been written."""

    slot: int
    keys: Sequence[bytes]
    is_outdated: bool
    has_script: bool


@attrs.define(eq=False)
class Awaited:
    """A request with ``FLAG_STATES``."""

    slot: int
    declared_keys: Sequence[bytes]
    is_read: bool
    states: Sequence[tuple[bytes, int, int]] | None = None
    """Each key with its state before and after. It is None until the reply arrives."""
    held: list[Changes] = attrs.field(factory=list)
    """The reports that arrived while this was the newest request."""
    has_seen_tick: bool = False


@attrs.define(eq=False)
class Tracking:
    """The tracking state of one connection."""

    table: "TrackingTable"
    options: Options
    send: Callable[[Sequence[bytes] | None], bool]
    """Sends an invalidation of some keys, or of all. Returns False if the receiver cannot take it now."""
    has_caching: bool = False
    """``CLIENT CACHING`` applies to the next command or transaction."""
    is_redirect_broken: bool = False
    owes_flush: bool = False
    """An invalidation could not be sent."""
    keys: dict[bytes, None] = attrs.field(factory=dict)
    namespaces: set[str] = attrs.field(factory=set)
    """The namespaces in which it may have cached keys."""
    _reads: deque[_Read] = attrs.field(factory=deque)
    _own: OwnChanges = attrs.field(factory=OwnChanges)
    awaited: OrderedDict[int, Awaited] = attrs.field(factory=OrderedDict)
    """By request id, in the order of sending."""
    _held_count: int = 0

    @property
    def is_active(self) -> bool:
        """Whether it must see the next command. A connection that never opts in keeps its fast paths."""
        return not self.options.optin or self.has_caching or bool(self.keys or self._reads)

    def uses(self, namespace: str) -> bool:
        """Return whether it may have cached keys of a namespace. As in Redis, ``BCAST`` covers every database."""
        is_database = namespace == DEFAULT or namespace.isdigit()
        return namespace in self.namespaces or (self.options.bcast and is_database)

    def covers(self, key: bytes) -> bool:
        """Return whether it may have cached a key."""
        if self.options.bcast:
            return plain_key(key).startswith(self.options.prefixes) and self.uses(namespace_of(key))
        return key in self.keys

    def read(self, slot: int, keys: Sequence[bytes], *, is_cacheable: bool, has_script: bool) -> None:
        """Track the keys of a command that is about to start."""
        self._reads.append(_Read(slot, keys, is_outdated=not is_cacheable, has_script=has_script))
        self.namespaces.update(map(namespace_of, keys))
        if is_cacheable and not self.options.bcast:
            self.table.add(self, keys)

    def answered(self, due_slot: int) -> None:
        """Note that the replies before a slot have been written."""
        while self._reads and self._reads[0].slot < due_slot:
            read = self._reads.popleft()
            if read.is_outdated:
                self._send(read.keys)

    def may_hide(self, key: bytes | None) -> bool:
        """Return whether ``NOLOOP`` may hide a report of a key, or with None of any key."""
        return self.options.noloop and (key is None or key in self._own or bool(self.awaited))

    def replied(self, reply: Message) -> None:
        """Take a native reply, before its command is answered."""
        kind, rid, *fields = reply
        request = self.awaited.get(rid)
        if request is None:
            return
        states = fields[-1].get(META_KEY_STATES) if type(fields[-1]) is dict else None
        request.states = states or ()
        if states is not None:
            self._note_used(request.slot, states)
        elif kind == ERROR:
            if not (request.is_read or isinstance(error_from_code(fields[0], ""), RequestError)):
                self.invalidate(list(filter(self.covers, request.declared_keys)))
        else:  # it has used too many keys, or was repeated
            self._own = OwnChanges()
            self.invalidate(list(filter(self.covers, request.declared_keys)))
            self.owes_flush = self.owes_flush or self._script_in(request.slot) is not None
        self._settle()

    def _script_in(self, slot: int) -> _Read | None:
        """Return a tracked command that has a script. No command starts behind it."""
        last = self._reads[-1] if self._reads else None
        return last if last and last.slot == slot and last.has_script else None

    def _note_used(self, slot: int, states: Sequence[tuple[bytes, int, int]]) -> None:
        """Invalidate the keys that a request has changed, and track all keys of a script."""
        if not self.options.noloop:
            self.invalidate([key for key, before, after in states if before != after and self.covers(key)])
        if read := self._script_in(slot):
            used = [key for key, _, _ in states]
            read.keys = list(dict.fromkeys([*read.keys, *used]))
            self.namespaces.update(map(namespace_of, used))
            if not (self.options.bcast or read.is_outdated):
                self.table.add(self, used)

    def _settle(self) -> None:
        """Finish the oldest requests, as far as they have been answered."""
        while self.awaited:
            request = next(iter(self.awaited.values()))
            if request.states is None:
                return
            self.awaited.popitem(last=False)
            for key, before, after in request.states:
                self._own.found(key, before)
                if self.options.noloop and not request.is_read:
                    self._own.add(key, before, after)
            self._release(request)

    def take(self, changes: Changes) -> None:
        """Invalidate the keys of a report, now or after the awaited replies."""
        if not self.awaited:
            self._invalidate_foreign(changes)
            return
        next(reversed(self.awaited.values())).held.append(changes)
        self._held_count += len(changes)
        if self._held_count > _HELD_LIMIT_COUNT:
            self._stop_holding()

    def _release(self, request: Awaited) -> None:
        for changes in request.held:
            self._held_count -= len(changes)
            self._invalidate_foreign(changes)
        request.held = []

    def _invalidate_foreign(self, changes: Changes) -> None:
        own = self._own
        keys = [key for key, digest in changes if isinstance(key, bytes) and not own.includes(key, digest)]
        self.invalidate(list(filter(self.covers, keys)))

    def _stop_holding(self) -> None:
        """Release the reports without the replies, and assume the worst of those."""
        self._own = OwnChanges()
        self.outdate_scripts()
        for request in self.awaited.values():
            self._release(request)

    def outdate_scripts(self) -> None:
        """Invalidate the keys of a running script behind its reply, whichever they turn out to be."""
        for read in self._reads:
            read.is_outdated = read.is_outdated or read.has_script

    def tick(self) -> None:
        """Stop waiting for a slow reply, and empty the cache if it has missed an invalidation."""
        self._own.tick()
        if self._held_count and any(request.has_seen_tick for request in self.awaited.values()):
            self._stop_holding()
        for request in self.awaited.values():
            request.has_seen_tick = True
        if self.owes_flush:
            self.flush()

    def invalidate(self, keys: Sequence[bytes]) -> None:
        """Invalidate some keys, and stop tracking them."""
        if not keys:
            return
        changed = dict.fromkeys(keys)
        for read in self._reads:
            read.is_outdated = read.is_outdated or not changed.keys().isdisjoint(read.keys)
        self.table.remove(self, changed)
        self._send(list(changed))

    def invalidate_all(self, namespace: str | None = None) -> None:
        """Invalidate all that it may have cached, in one namespace or in any."""
        keys = [key for key in self.keys if namespace is None or namespace_of(key) == namespace]
        if self.options.bcast or sum(map(len, keys)) > _NAMES_LIMIT_BYTES:
            self.flush()
        else:
            self.outdate_scripts()
            self.invalidate(keys)

    def flush(self) -> None:
        """Send the null invalidation, which empties the client's cache."""
        for read in self._reads:
            read.is_outdated = True
        if self.keys or self.options.bcast or self.owes_flush:
            self.owes_flush = not self.send(None)
        self.table.remove(self, list(self.keys))

    def stop(self) -> None:
        """Leave the table."""
        self.table.remove(self, list(self.keys))
        del self.table.connections[self]

    def _send(self, keys: Sequence[bytes]) -> None:
        if not self.send(keys):
            self.owes_flush = True


@attrs.define(eq=False)
class TrackingTable:
    """The tracked keys of one listener. When it is full, the oldest are invalidated."""

    limit_bytes: int = LIMIT_BYTES
    size_bytes: int = 0
    is_ready: bool = False
    """Every member that this node can read from is reporting its changes."""
    connections: dict[Tracking, None] = attrs.field(factory=dict)
    _readers: OrderedDict[bytes, dict[Tracking, None]] = attrs.field(factory=OrderedDict)

    @property
    def key_count(self) -> int:
        """The distinct keys that are tracked."""
        return len(self._readers)

    def add(self, reader: Tracking, keys: Iterable[bytes]) -> None:
        """Track keys for a connection."""
        evicted: dict[Tracking, list[bytes]] = {}
        for key in keys:
            if key not in reader.keys:
                reader.keys[key] = None
                self._readers.setdefault(key, {})[reader] = None
                self.size_bytes += ENTRY_BYTES + len(key)
            while self.size_bytes > self.limit_bytes:
                oldest = next(iter(self._readers))
                for each in list(self._readers[oldest]):
                    self.remove(each, [oldest])
                    evicted.setdefault(each, []).append(oldest)
        for each, its_keys in evicted.items():
            each.invalidate(its_keys)

    def remove(self, reader: Tracking, keys: Iterable[bytes]) -> None:
        """Stop tracking keys for a connection."""
        for key in keys:
            if key in reader.keys:
                del reader.keys[key]
                del self._readers[key][reader]
                if not self._readers[key]:
                    del self._readers[key]
                self.size_bytes -= ENTRY_BYTES + len(key)

    def apply(self, changes: Changes) -> None:
        """Invalidate what one node has changed."""
        if not changes:
            return
        by_reader: dict[Tracking, list[tuple[Subject, int]]] = {}
        namespaces: dict[str | None, bool] = {}
        for subject, digest in changes:
            if isinstance(subject, bytes):
                for each in self._readers.get(subject, ()):
                    by_reader.setdefault(each, []).append((subject, digest))
            else:
                namespaces[subject] = digest == FLUSHED or namespaces.get(subject, False)
        for namespace, is_flushed in namespaces.items():
            self.invalidate_all(namespace, is_flushed=is_flushed)
        for each in self.connections:
            if each.options.bcast or each.awaited:
                each.take(changes)
            elif each in by_reader:
                each.take(by_reader[each])

    def invalidate_all(self, namespace: str | None = None, *, is_flushed: bool = False) -> None:
        """Invalidate every key of a namespace, or of all."""
        for each in self.connections:
            if namespace is not None and not each.uses(namespace):
                each.outdate_scripts()
            elif is_flushed:
                each.flush()
            else:
                each.invalidate_all(namespace)

    def tick(self) -> None:
        """Call this with every heartbeat."""
        for each in self.connections:
            each.tick()
