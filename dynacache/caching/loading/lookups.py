"""The reading half of a load: find a usable result in the cache, or get the lease to load one.

While another caller holds the lease, one caller per process and key polls the cluster and the rest wait for that one.
Ages are measured by the node's clock, which it reports to a read that carries a session mark.
"""

from collections.abc import Sequence
from typing import Any, Final

import attrs

from dynacache.caching.loading.exchanges import Exchange
from dynacache.caching.loading.leases import Lease
from dynacache.caching.loading.lifecycle import SERVED, State
from dynacache.caching.loading.policy import Policy
from dynacache.caching.results.codec import OtherShape, decode_result, has_other_shape, shape_tag
from dynacache.caching.results.entries import PENDING, VARIANT_LIFETIME_S, recorded_freshness, variant_key
from dynacache.caching.transactions.enclosing import Enclosing
from dynacache.client.calls import Call
from dynacache.client.requests import Requests
from dynacache.client.results import Reply
from dynacache.client.serializers import Codec
from dynacache.client.steps import Event, Runtime, Sleep, Steps
from dynacache.client.summaries import Reread
from dynacache.common.encoding.values import Key, encode_key
from dynacache.common.versioning.hybrid_clock import COUNTER_BITS
from dynacache.common.versioning.marks import make_mark, parse_mark
from dynacache.common.wire.leases import CLAIM_ALWAYS, CLAIM_FALLBACK, CLAIM_IF_MISSING, CLAIM_STALE
from dynacache.common.wire.messages import FLAG_MAY_MISS, FLAG_METADATA, FLAG_UNCOUNTED, GET, MISS, VALUE
from dynacache.common.wire.metadata import (
    META_CLOCK_LEAD_MS,
    META_COLLECTION,
    META_CONTEXT,
    META_EXPIRE_MS,
    META_FILL_TOKEN,
    META_LEASE,
    META_REFRESH_FAILED,
    META_SESSION_MARK,
    META_TAGS,
    META_UPDATED_MS,
)
from dynacache.common.wire.positions import VALUE_FLAGS_AT, VALUE_PAYLOAD_AT
from dynacache.common.wire.requests import TIMEOUT_AT, add_flag
from dynacache.errors import (
    AuthenticationFailed,
    InvalidRequest,
    LevelNotAvailable,
    ProtocolError,
    RequestError,
    WrongType,
)

MISSING: Final[Any] = object()
IN_BATCH: Final = b"\0"
"""Stands for the keys of a batch loader in `Runtime.is_loading`. It is not a valid key."""

_POLL_SHORTEST_S: Final = 0.005
_POLL_LONGEST_S: Final = 0.1
_SLEEP_LIMIT_S: Final = 60.0
_CLAIMS: Final = {State.STALE: CLAIM_STALE, State.FALLBACK: CLAIM_FALLBACK}
_TIMEOUT_AT: Final = TIMEOUT_AT[GET]
_EMPTY_MARK: Final = make_mark(0)


def read_of(
    requests: Requests,
    policy: Policy,
    key: bytes,
    holder: bytes,
    claim: int | None,
    may_miss: bool,
    kind: type[Call[Any]] = Call,
) -> Call[Any]:
    """Return the read of an encoded key. ``claim`` says when it asks for the lease; None for never."""
    terms = requests.default_read if policy.level is None else requests.read_terms(policy.level, None)
    seen = None if requests.is_of_session else _EMPTY_MARK  # a session adds its own
    flags = terms.flags | FLAG_METADATA
    if claim is None:
        message = [GET, 0, key, terms.level, 0, flags, None, seen]
    else:
        asked = [holder, policy.lease_ms, claim]
        message = [GET, 0, key, terms.level, 0, flags | FLAG_MAY_MISS if may_miss else flags, None, seen, None, asked]
    timeout_s = policy.request_timeout_s(requests)
    call = kind(message, _TIMEOUT_AT, key, requests.codec.read_fetched, True, False, timeout_s, terms.staleness_s)
    call.hurried = True
    # Any owner answers the hit that begins a load, and forwards a miss for its lease.
    call.needs_first_owner = claim != CLAIM_IF_MISSING or terms.flags != 0
    return call


def fresh_result(reply: Reply | None, codec: Codec, loader: object, policy: Policy) -> Any:
    """Return the result in a reply if it is fresh and leaves nothing to do, or else `MISSING` for a `Lookup`."""
    if reply is None or reply[0] != VALUE:
        return MISSING
    metadata = reply[-1]
    if (
        type(metadata) is not dict or META_FILL_TOKEN in metadata or META_COLLECTION in metadata
    ):  # a lease comes with a fill token
        return MISSING
    tags = metadata.get(META_TAGS, ())
    if has_other_shape(loader, tags):
        return MISSING
    has_age_limit = policy.refresh_share or (tags and recorded_freshness(tags))
    if has_age_limit:
        age_ms, lifetime_ms = _age_and_lifetime_ms(metadata)
        if policy.is_due(age_ms, lifetime_ms, tags):
            return MISSING
    try:
        return decode_result(codec, loader, reply[VALUE_FLAGS_AT], reply[VALUE_PAYLOAD_AT])
    except ProtocolError:
        return MISSING


def max_wait_s(runtime: Runtime, policy: Policy, enclosing: Enclosing) -> float:
    """Return how long to wait for another caller's loader.

    That loader may itself be waiting for a key of this batch, or for a row that this transaction has locked.
    """
    return 0 if runtime.is_loading(IN_BATCH) or enclosing.has_locked else policy.max_wait_s


def poll_pause_s(waited_s: float) -> float:
    """Return the pause before the next read of a key that another caller is loading."""
    return min(max(waited_s / 4, _POLL_SHORTEST_S), _POLL_LONGEST_S)


@attrs.define(eq=False)
class Found:
    """The outcome of a read."""

    token: bytes | None = None
    """The fill token, which the caller needs to store a result."""
    is_holder: bool = False
    is_taken: bool = False
    """Another caller holds the lease, or none is needed."""
    is_unavailable: bool = False
    state: State = State.ABSENT
    result: Any = MISSING
    """`MISSING` if the state is absent."""
    is_past_ttl: bool = False
    version: bytes = b""
    written_ms: int = 0
    """The timestamp of the value or delete that the read saw, or 0."""
    clock_lead_ms: int = 0
    """How far the token's timestamp may be ahead of the clock that dated the key's last write."""
    has_other_type: bool = False
    """There is a value, which the caller cannot decode."""
    variant: Key | None = None
    """Where to look instead, because the entry has another shape."""

    @property
    def is_served(self) -> bool:
        """Whether the caller returns the result without loading or waiting."""
        return self.state in SERVED and not self.is_holder

    @property
    def is_due(self) -> bool:
        """Whether the key should be loaded."""
        return self.state is not State.FRESH and self.variant is None


@attrs.define(eq=False)
class Lookup:
    """The reads of one call. `key` and the lease move to a variant key if the entry has another shape."""

    runtime: Runtime
    requests: Requests
    key: Key
    loader: object
    policy: Policy
    lease: Lease
    may_miss: bool
    is_forced: bool
    """The caller loads even if the result is fresh."""
    exchange: Exchange
    first_read: Call[Any] | None = None
    """The call's first read, from its end until it has been examined."""
    asks_for_lease: bool = True
    """False for a node of a release without leases."""
    has_read: bool = False
    is_variant: bool = attrs.field(default=False, init=False)
    may_hold_lease: bool = attrs.field(default=False, init=False)
    """The lease has been granted, or asked for without an answer."""
    has_waited: bool = attrs.field(default=False, init=False)
    _follows_hit: bool = attrs.field(default=False, init=False)
    _counted_hit: Call[Any] | None = attrs.field(default=None, init=False)
    """The call's first read if it has found a value, until it is known whether the caller can use one."""
    _has_failed: bool = attrs.field(default=False, init=False)
    _marks_rereads: bool = attrs.field(default=True, init=False)
    """False for a node of a release without `FLAG_UNCOUNTED`."""

    def run(self, patience_s: float) -> Steps[Found]:
        """Read until there is a value, this caller is to load it, or it has waited for ``patience_s``."""
        runtime = self.runtime
        key = self.lease.key
        began_s = runtime.now_s()
        own: Event | None = None
        try:
            while True:
                found = yield from self.read_and_claim()
                if not found.is_taken or self.is_answer(found):
                    return found
                waited_s = runtime.now_s() - began_s
                left_s = patience_s - waited_s
                if left_s <= 0:
                    return found
                self.has_waited = True
                own = own or runtime.new_event()
                poller = own if self.is_forced else runtime.pollers.setdefault(key, own)
                if poller is own:
                    yield Sleep(min(poll_pause_s(waited_s), left_s))
                else:
                    yield Sleep(min(left_s, _SLEEP_LIMIT_S), poller)
        finally:
            if own is not None and runtime.pollers.get(key) is own:
                del runtime.pollers[key]
                own.set()

    def follow_hit(self) -> None:
        """Note that the read of a batch has found the key, so that a node has counted this call."""
        self.has_read = self._follows_hit = True

    def is_answer(self, found: Found) -> bool:
        """Return whether the caller is to return what it has found."""
        return not found.is_due if self.is_forced else found.is_served

    def read_and_claim(self) -> Steps[Found]:
        """Read, and end up with the lease only if the key is due and no other caller has it."""
        found = yield from self._read(CLAIM_IF_MISSING)
        if found.version and found.is_due and found.is_taken:  # the node cannot see that it is due
            claimed = yield from self._read(CLAIM_ALWAYS if self.is_forced else _CLAIMS.get(found.state, CLAIM_ALWAYS))
            if not (claimed.is_unavailable and self.is_answer(found)):
                found = claimed
        if found.is_holder and not found.is_due:
            yield from self.exchange(self.runtime, [self.lease.release()], is_urgent=True)
            found.is_holder = self.may_hold_lease = False
        if found.variant is None:
            return found
        self.is_variant = True
        self.key = found.variant
        self.lease.key = encode_key(self.key, self.requests.head)
        return (yield from self.read_and_claim())

    def read_again(self, key: Key) -> Steps[Found]:
        """Read the call's own key once more, without asking for the lease."""
        lease = attrs.evolve(self.lease, key=encode_key(key, self.requests.head))
        other = attrs.evolve(self, key=key, lease=lease, asks_for_lease=False)
        self.has_read = True
        return other.read_and_claim()

    def _read(self, claim: int) -> Steps[Found]:
        self.may_hold_lease = True
        call = self.first_read
        self.first_read = None
        is_marked = call is None and self.has_read and self._marks_rereads
        if call is None:
            wanted = claim if self.asks_for_lease else None
            kind = Reread if self.has_read else Call
            call = read_of(self.requests, self.policy, self.lease.key, self.lease.holder, wanted, self.may_miss, kind)
            if is_marked:
                add_flag(call.message, FLAG_UNCOUNTED)
                call.needs_first_owner = True
            yield from self.exchange(self.runtime, (call,))
        is_first = not self.has_read or self._follows_hit
        self._follows_hit = False
        self.has_read = True
        self.may_hold_lease = False
        if call.error is not None:
            if isinstance(call.error, InvalidRequest) and is_marked:
                self._marks_rereads = False
                return (yield from self._read(claim))
            if isinstance(call.error, InvalidRequest) and self.asks_for_lease:
                self.asks_for_lease = False
                return (yield from self._read(claim))
            if isinstance(call.error, RequestError | AuthenticationFailed):
                self.policy.counters.cache_errors += 1
                raise call.error
            self._report("the cache is unavailable, so the loader runs without it", call.error)
            return Found(is_unavailable=True)
        assert call.reply is not None
        metadata = _metadata(call.reply)
        grant = metadata.get(META_LEASE, False) if self.asks_for_lease else None
        found = Found(metadata.get(META_FILL_TOKEN), is_holder=grant is True, is_taken=grant is False)
        found.written_ms = metadata.get(META_UPDATED_MS, 0)
        found.clock_lead_ms = metadata.get(META_CLOCK_LEAD_MS, 0)
        self.may_hold_lease = found.is_holder
        if call.reply[0] == VALUE:
            if is_first:
                self._counted_hit = call
            self._examine(found, call.reply, metadata)
        if self._counted_hit is not None and found.variant is None:
            if found.has_other_type or (self.is_variant and found.result is MISSING):
                self.requests.on_mismatch(self._counted_hit)
            self._counted_hit = None
        return found

    def _examine(self, found: Found, reply: Reply, metadata: dict[str, Any]) -> None:
        """Decode an entry, and decide what it may be used for."""
        tags = metadata.get(META_TAGS, ())
        age_ms, lifetime_ms = _age_and_lifetime_ms(metadata)
        state, found.is_past_ttl = self.policy.state_of(age_ms, lifetime_ms, tags)
        found.version = metadata[META_CONTEXT]
        try:
            result = self._decode(reply, tags)
        except OtherShape:
            found.has_other_type = True
            # With stale_if_error there is no refresh share, and the variant stays for as long as it can be a fallback.
            is_old = age_ms >= 1000 * VARIANT_LIFETIME_S or (self.policy.refresh_share and state is not State.FRESH)
            if not is_old and not self.is_variant:
                found.variant = variant_key(self.key, shape_tag(self.loader), found.version, metadata[META_UPDATED_MS])
            return
        except ProtocolError as error:
            found.has_other_type = True
            self._report("a cached value cannot be decoded, so it is loaded again", error)
            return
        if state is State.FALLBACK and metadata.get(META_REFRESH_FAILED):
            state = State.FAILING
        elif state is State.FRESH and self.is_forced and not any(tag.startswith(PENDING) for tag in tags):
            state = State.STALE
        found.state = state
        found.result = MISSING if state is State.ABSENT else result

    def _decode(self, reply: Reply, tags: Sequence[bytes]) -> Any:
        if has_other_shape(self.loader, tags):
            raise OtherShape("the value was stored with other classes or fields")
        return decode_result(self.requests.codec, self.loader, reply[VALUE_FLAGS_AT], reply[VALUE_PAYLOAD_AT])

    def _report(self, text: str, error: Exception) -> None:
        """Count and log the first error of this lookup."""
        if not self._has_failed:
            self._has_failed = True
            self.policy.counters.cache_errors += 1
            self.runtime.warn(text, error)


def _age_and_lifetime_ms(metadata: dict[str, Any]) -> tuple[int, int]:
    written_ms: int = metadata[META_UPDATED_MS]
    now_ms = parse_mark(metadata[META_SESSION_MARK])[0] >> COUNTER_BITS if META_SESSION_MARK in metadata else written_ms
    return now_ms - written_ms, metadata[META_EXPIRE_MS] and metadata[META_EXPIRE_MS] - written_ms


def _metadata(reply: Reply) -> dict[str, Any]:
    if reply[0] not in (VALUE, MISS):
        raise ProtocolError(f"unexpected reply of kind {reply[0]!r}")
    metadata: dict[str, Any] = reply[-1] if type(reply[-1]) is dict else {}
    if META_COLLECTION in metadata:
        raise WrongType("the key holds a collection; read it with that type's operations")
    if reply[0] == MISS and META_FILL_TOKEN not in metadata:
        raise LevelNotAvailable("a strong namespace cannot cache loaded values; use another namespace")
    return metadata
