"""Cache-aside: read a key, and on a miss let one caller in the cluster load and store it.

A caller returns a value that it read from the cache (`lookups`), or the result of a loader that began after its call
did. So a caller that arrives after an invalidation cannot get a value loaded before it.

`lifecycle` says what follows if the loader gives no result. A call does not fail because the cache is unavailable
(`local_loads`) or, unless it is strict, because its result cannot be stored. `transactions.tracking` has the rules
for a call inside a database transaction.
"""

import contextlib
import functools
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

import attrs

from dynacache.caching.loading.exchanges import Exchange, exchange, repeat_if_late
from dynacache.caching.loading.fills import fill_of
from dynacache.caching.loading.invocations import Invocation, detached, fits_its_key
from dynacache.caching.loading.leases import Lease, keep_renewed
from dynacache.caching.loading.lifecycle import (
    AFTER,
    RELEASE,
    SERVED,
    Ending,
    TransactionLost,
    causes_of,
    is_cancellation,
    is_failed_query,
    raise_carried,
)
from dynacache.caching.loading.local_loads import LocalLoad
from dynacache.caching.loading.lookups import MISSING as MISSING
from dynacache.caching.loading.lookups import Found, Lookup, fresh_result, max_wait_s, read_of
from dynacache.caching.loading.policy import Policy
from dynacache.caching.results.codec import (
    Encoded,
    Preencoded,
    decode_result,
    encode_result,
    name_of,
    shape_tag,
)
from dynacache.caching.results.entries import VARIANT_LIFETIME_S, freshness_tag
from dynacache.caching.transactions.enclosing import Enclosing, PlainValue
from dynacache.caching.transactions.held import HeldResult, Reason, Tally
from dynacache.caching.transactions.tracking import UNSETTLED, leave_all
from dynacache.caching.transactions.uncommitted_reads import OF_LOADERS
from dynacache.client.calls import Call
from dynacache.client.requests import Requests
from dynacache.client.steps import Invoke, Runtime, Steps
from dynacache.client.tags import tags_field
from dynacache.common import fast_paths
from dynacache.common.encoding.values import Key, encode_key
from dynacache.common.versioning.fill_times import backdated
from dynacache.common.wire.leases import CLAIM_IF_MISSING, PAUSE, SHARE
from dynacache.common.wire.requests import field_of
from dynacache.errors import InvalidRequest, ProtocolError
from dynacache.types import TAGS_LIMIT

REFRESHES_LIMIT: Final = 32
"""Loaders that one client runs in the background at a time."""

_shared_policy = functools.lru_cache(maxsize=256, typed=True)(Policy)


def checked_load(loader: object, tags: Iterable[Key], options: Mapping[str, Any]) -> tuple[Policy, Sequence[Key]]:
    """Return the policy and tags for the arguments of ``get_or_load``. Raises InvalidRequest."""
    if not callable(loader):
        raise InvalidRequest(f"loader: got {type(loader).__name__}, expected a function without arguments")
    try:
        # A function may be new in each call, and hold the caller's objects.
        policy = Policy(**options) if callable(options.get("ttl")) else _shared_policy(**options)
    except TypeError:  # an unhashable option: let the check name it
        policy = Policy(**options)
    return policy, () if tags == () else tags_field(tags) or ()


def raise_unless_harmless(error: Exception) -> None:
    """Raise a cancellation or a failed query behind a serializer's error. Pickling a lazy result runs its query."""
    for cause in causes_of(error):
        if is_cancellation(cause) or is_failed_query(cause):
            raise cause from None


def report_unstorable(runtime: Runtime, policy: Policy, loader: object, value: object, error: Exception) -> None:
    """Count a result that cannot be stored. Raise if the policy is strict, or log once per function and type."""
    raise_unless_harmless(error)
    policy.counters.uncacheable += 1
    if policy.strict:
        raise error
    kind = value.kind if isinstance(value, Preencoded) else type(value)
    text = f"a result of {name_of(loader)}, of type {kind.__name__}, is not cached"
    if text not in runtime.logged_once:
        runtime.logged_once.add(text)
        runtime.warn(text, error)


def invoked(loader: Invoke) -> Steps[Any]:
    """Call a loader."""
    return (yield loader)


def timed(runtime: Runtime, policy: Policy, loader: Steps[Any]) -> Steps[Any]:
    """Run a loader, and count that."""
    counters = policy.counters
    began_s = runtime.now_s()
    try:
        return (yield from loader)
    except Exception:
        counters.load_errors += 1
        raise
    finally:
        counters.loads += 1
        counters.load_seconds += runtime.now_s() - began_s


def load_steps(
    requests: Requests,
    key: Key,
    loader: Callable[[], Any],
    policy: Policy,
    tags: Sequence[Key],
    runtime: Runtime | None,
    is_of_store: bool = False,
) -> Steps[Any]:
    """Read a key, and return its result if that is fresh. In any other case a `Load` continues from that read.

    A client that is not open has no runtime, so only the loader runs. A loader that ``is_of_store`` may block, and
    may be behind the cache.
    """
    if runtime is None:
        return (yield Invoke(loader))
    if policy.codec is not None:
        requests = policy.applied_to(requests)
    name = encode_key(key, requests.head)
    holder = requests.next_id()
    may_miss = not is_of_store
    read = None
    if fast_paths.enabled and not UNSETTLED and not runtime.is_loading(name):
        read = read_of(requests, policy, name, holder, CLAIM_IF_MISSING, may_miss)
        try:
            yield from exchange(runtime, (read,))
        except BaseException as error:
            abandon_read(runtime, requests, policy, name, holder, error)
            raise
        value = fresh_result(read.reply, requests.codec, loader, policy)
        if value is not MISSING:
            policy.counters.hits += 1
            return value
    load = Load(runtime, requests, key, Invoke(loader, name, is_of_store), policy, tags, may_miss, holder)
    return (yield from load.run(read))


def steps_after_read(
    requests: Requests, loader: Invocation, policy: Policy, read: Call[Any], runtime: Runtime | None
) -> Steps[Any]:
    """Like `load_steps`, after a first read that was made without steps and gave no fresh result."""
    assert runtime is not None
    assert read.key is not None
    holder, _, _ = field_of(read.message, "lease")
    try:
        yield from repeat_if_late(runtime, read)
    except BaseException as error:
        abandon_read(runtime, requests, policy, read.key, holder, error)
        raise
    load = Load(runtime, requests, loader.key, Invoke(loader, read.key), policy, holder=holder)
    return (yield from load.run(read))


def abandon_read(
    runtime: Runtime, requests: Requests, policy: Policy, key: bytes, holder: bytes, error: BaseException
) -> None:
    """Count a call whose first read was interrupted, and release the lease that it may have been granted."""
    policy.counters.misses += 1
    if is_cancellation(error) and not isinstance(error, GeneratorExit):
        runtime.start(exchange(runtime, [_lease_of(requests, policy, key, holder).release()]))


def _lease_of(requests: Requests, policy: Policy, key: bytes, holder: bytes) -> Lease:
    return Lease(key, holder, policy.lease_ms, policy.request_timeout_s(requests))


def refresh_steps(requests: Requests, call: Invocation, policy: Policy, runtime: Runtime | None) -> Steps[Any]:
    """Load a result now. If its fill is refused, an older load may have been stored first, so load once more."""
    if runtime is None:
        return (yield Invoke(call))
    for _ in range(2):
        load = Load(runtime, requests, call.key, Invoke(call), policy, is_forced=True)
        value = yield from load.run()
        if load.enclosing.has_written or not load.is_overtaken:
            break
    if load.enclosing.has_written or load.is_outdated:  # the result cannot be stored, so the old one must go
        removal = policy.invalidation(requests.invalidate(call.key))
        yield from exchange(runtime, (removal,))
        removal.result(0)
    return value


@attrs.define(eq=False)
class Load:
    """One call for one key. `run` does all of it. A batch calls the other public methods, around its own loader."""

    runtime: Runtime
    requests: Requests
    """With the policy's serializer."""
    key: Key
    loader: Invoke
    policy: Policy
    tags: Sequence[Key] = ()
    may_miss: bool = True
    """A needless miss costs only a load. False where the cache can be ahead of the loader, as with write-behind."""
    holder: bytes = b""
    """The caller's id for the lease, if it has drawn one."""
    send: Exchange = exchange
    is_forced: bool = False
    """The call is a ``refresh``: it loads whatever it finds, and never returns an old result."""
    enclosing: Enclosing = attrs.Factory(lambda self: self._new_enclosing(), takes_self=True)
    lease: Lease = attrs.field(init=False)
    is_refreshing: bool = attrs.field(default=False, init=False)
    """The call has returned, and its loader runs in the background."""
    lookup: Lookup = attrs.field(init=False)
    found: Found = attrs.field(init=False)
    is_hit: bool = attrs.field(default=False, init=False)
    is_overtaken: bool = attrs.field(default=False, init=False)
    """The fill was refused."""
    is_outdated: bool = attrs.field(default=False, init=False)
    """The loader's data may be older than the key's last change."""
    _began_s: float | None = attrs.field(default=None, init=False)
    """When the loader began; None unless it is running."""
    _lead_s: float = attrs.field(default=0.0, init=False)
    """How much older than the miss the loader's data may be."""
    _encoded: Encoded | None = attrs.field(default=None, init=False)
    """The loader's result, if it may be cached."""

    def __attrs_post_init__(self) -> None:
        requests = self.requests
        policy = self.policy
        loader = self.loader
        loader.key = loader.key or encode_key(self.key, requests.head)
        self.lease = lease = _lease_of(requests, policy, loader.key, self.holder or requests.next_id())
        self.lookup = Lookup(
            self.runtime, requests, self.key, loader.function, policy, lease, self.may_miss, self.is_forced, self.send
        )
        if isinstance(loader.function, Invocation):
            shape_tag(loader.function)  # it is remembered, before the function can change what it has captured

    def _new_enclosing(self) -> Enclosing:
        return Enclosing((self.loader.function,), self.policy.follows_transactions)

    def run(self, first_read: Call[Any] | None = None) -> Steps[Any]:
        """Return the cached or the loaded value."""
        runtime = self.runtime
        lookup = self.lookup
        lookup.first_read = first_read
        lookup.may_hold_lease = first_read is not None and not first_read.failed
        try:
            if not (yield from self.make_tags()):
                return (yield self.loader)
            self.enclosing.observe(runtime.now_s)
            if self.is_bypassed:
                yield from self.give_up(RELEASE)
                value = yield from timed(runtime, self.policy, invoked(self.loader))
                self.tally().bypassed()
                return value
            if UNSETTLED and first_read is None and (value := (yield from self.reuse())) is not MISSING:
                return value
            would_wait_for_itself = first_read is None and runtime.is_loading(self.lease.key)
            patience_s = max_wait_s(runtime, self.policy, self.enclosing)
            self.found = found = Found() if would_wait_for_itself else (yield from lookup.run(patience_s))
            if self.enclosing.has_written and not self._is_plain:
                yield from self.step_aside()
            if found.is_unavailable:
                return (yield from self._load_locally())
            if found.result is not MISSING and (lookup.is_answer(found) or (yield from self._defer_refresh())):
                return self.serve()
            return (yield from self._load())
        except BaseException as error:
            if (calls := self.abandon()) and not isinstance(error, GeneratorExit):
                runtime.start(exchange(runtime, calls))
            raise
        finally:
            self.policy.counters.misses += not (self.is_hit or self.is_forced)

    def make_tags(self) -> Steps[bool]:
        """Make the tags of a cached function's call, which a hit does not need. Return False if it runs uncached."""
        function = self.loader.function
        if not isinstance(function, Invocation):
            return True
        try:
            self.tags = function.keys.tags(function.args, function.kwargs)
        except Exception as error:  # a result that lacks its tags would escape their invalidation
            yield from self.give_up(RELEASE)
            function.report_uncached(error)
            self.policy.counters.uncacheable += 1
            return False
        return True

    @property
    def is_bypassed(self) -> bool:
        """Whether the caller's transaction has invalidated this result, so that the cached one is not for it."""
        return self.enclosing.bypasses(self.lease.key, self.tags)

    @property
    def may_hide_error(self) -> bool:
        """Whether the call returns an old result if its loader fails."""
        is_waiting = not (self.is_forced or self.is_refreshing)
        return is_waiting and self.found.result is not MISSING and AFTER[self.found.state, Ending.FAILED].returns_old

    @property
    def _is_plain(self) -> bool:
        return isinstance(self.loader.function, PlainValue)

    def step_aside(self) -> Steps[None]:
        """Give up a lease that others would wait for, because this caller's result is not for them yet."""
        if self.found.state not in SERVED:
            yield from self.give_up(RELEASE)
            self.found.is_holder = False

    def reuse(self) -> Steps[Any]:
        """Return the result that the caller's transaction holds, unless the key has changed since. Else `MISSING`."""
        function = self.loader.function
        held = self.enclosing.held(self.runtime, self.requests.client(), self.loader.key)
        if held is None or self.is_forced or held.shape != shape_tag(function):
            return MISSING
        found = yield from self.lookup.read_again(self.key)
        if found.written_ms > held.written_ms or not found.is_due:
            held.drop(Reason.CHANGED)
        if held.is_gone:
            return MISSING
        try:
            value = decode_result(self.requests.codec, function, *held.encoded)
        except ProtocolError:  # the earlier call had another serializer
            return MISSING
        self.is_hit = True
        self.policy.counters.hits += 1
        return value

    def serve(self) -> Any:
        """Count and return the result that was found. A fresh one that the caller had to wait for is a miss."""
        self.is_hit = self.found.is_past_ttl or not self.lookup.has_waited
        if self.found.is_past_ttl:
            self.policy.counters.stale_hits += 1
        elif self.is_hit:
            self.policy.counters.hits += 1
        return self.found.result

    def _load_locally(self) -> Steps[Any]:
        """Share a load with this process's other callers of the key."""
        if self.enclosing.has_written or self.enclosing.began_s is not None:  # its data may be older than other calls
            return (yield from self._load())
        function = self.loader.function
        local = LocalLoad(self.runtime, (self.loader.key, shape_tag(function)))
        is_cancelled = False
        try:
            shared = yield from local.wait(max_wait_s(self.runtime, self.policy, self.enclosing))
            if shared is not None:
                with contextlib.suppress(ProtocolError):  # the other caller may have another serializer
                    return decode_result(self.requests.codec, function, *shared)
            return (yield from self._load())
        except BaseException as error:
            is_cancelled = is_cancellation(error)
            raise
        finally:
            local.finish(self._encoded, is_cancelled=is_cancelled)

    def _defer_refresh(self) -> Steps[bool]:
        """Leave a refresh to the background or, if that is busy, to a later call. Return False if it must run now."""
        runtime = self.runtime
        may_defer = self.policy.background and self.found.state in SERVED and not self.is_forced
        if not may_defer or (function := detached(self.loader.function)) is None:
            return False
        self.loader.function = function
        with runtime.lock:
            self.is_refreshing = runtime.refreshes < REFRESHES_LIMIT
            runtime.refreshes += self.is_refreshing
        if self.is_refreshing:
            runtime.start(self._refresh())
        else:
            yield from self.give_up(RELEASE)
        return True

    def _refresh(self) -> Steps[None]:
        leave_all()
        OF_LOADERS.set(())
        self.enclosing = self._new_enclosing()
        try:
            yield from self._load()
        except Exception as error:
            self.runtime.warn("a refresh failed, so the old value stays", error)
        finally:
            self._end()
            with self.runtime.lock:
                self.runtime.refreshes -= 1

    def _load(self) -> Steps[Any]:
        """Run the loader, and return its result or the old one."""
        self.begin()
        steps = self.enclosing.following(invoked(self.loader))
        if self.may_hide_error and not (self.loader.blocks and self.runtime.in_task):  # else it runs in another thread
            steps = self.runtime.protected(steps, (self.loader.function,), self.loader.key, self.policy.stale_on)
        try:
            value = yield from timed(self.runtime, self.policy, steps)
        except Exception as error:
            if not is_cancellation(error) and (old := (yield from self.fail(error))) is not MISSING:
                return old
            raise_carried(error)
            raise
        self.enclosing.observe(self.runtime.now_s)
        yield from self.succeed(value)
        return value

    def begin(self) -> None:
        """Note that the loader starts. `succeed`, `fail` or `abandon` must follow."""
        self._began_s = self.runtime.now_s()
        if self.found.is_holder:
            keep_renewed(self.runtime, self.lease)

    def _end(self) -> None:
        self._began_s = None
        self.runtime.renewals.pop(self.lease.holder, None)

    def succeed(self, value: Any) -> Steps[None]:
        """Store the loader's result, or else remove the old one. It is `MISSING` if a batch loader left it out."""
        found = self.found
        self.is_outdated = not self._backdate()
        if self.is_outdated or (self.enclosing.has_written and not self._is_plain):
            if value is not MISSING:
                self._withhold(value)
            self._end()
            self.is_overtaken = True
            yield from self.give_up(SHARE if self.lookup.has_waited and found.state not in SERVED else RELEASE)
            return
        try:
            fill = None if value is MISSING else self._fill(value)
            self._end()
            is_settled = fill is not None and (yield from self._store(value, fill))
        except Exception as error:  # the call is strict
            if not is_cancellation(error):
                self._end()
                yield from self.give_up(AFTER[found.state, Ending.RAISED].lease_flags)
            raise
        cannot_replace = found.token is None and (self.is_forced or not self.lookup.asks_for_lease)
        if (self._encoded is None or cannot_replace) and found.result is not MISSING:
            # Only that version: a later write may be a row that the database lacks yet.
            removal = self.requests.invalidate_version(self.lookup.key, found.version, timeout=self.lease.timeout_s)
            yield from self._send(self.policy.invalidation(removal))
        if not is_settled:
            yield from self.give_up(SHARE)
        self.lookup.may_hold_lease = False

    def _withhold(self, value: Any) -> None:
        """Hold a result until its transaction commits, or discard it."""
        if reason := Reason.CHANGED if self.is_outdated else self.enclosing.obstacle():
            self._discard(value, reason)
            return
        self.found.is_holder = False  # the lease ends now, and not with the fill
        if (fill := self._fill(value)) is not None:
            assert self._encoded is not None
            self._hold(self._encoded, fill)
        self._encoded = None  # no other caller may share it

    def _discard(self, value: Any, reason: Reason) -> None:
        """Count a result that is not stored. The caller's own transaction can still increment a plain value."""
        self.tally().discarded(reason)
        if self._is_plain and self._encoded is None:
            self._fill(value)
        if self._is_plain and self._encoded is not None:
            self._hold(self._encoded, None)

    def _hold(self, encoded: Encoded, fill: Call[Any] | None) -> None:
        result = HeldResult(
            client=self.requests.client(),
            key=self.loader.key,
            tags=self.tags,
            shape=shape_tag(self.loader.function),
            encoded=encoded,
            written_ms=self.found.written_ms,
            fill=fill,
            tally=self.tally(),
            clock=self.runtime.now_s,
            grace_s=self.policy.grace_s,
        )
        self.enclosing.hold(self.runtime, result)

    def tally(self) -> Tally:
        """Return what counts the fate of this call's result."""
        return self.enclosing.tally(self.runtime, self.policy.counters, name_of(self.loader.function))

    def _backdate(self) -> bool:
        """Date the fill as early as the loader's data may be. Return False if the key has changed since then."""
        found = self.found
        assert self._began_s is not None
        may_read_replica = self.policy.uses_database and not self._is_plain
        age_s = self.requests.options.database_lag_s if may_read_replica else 0
        if self.enclosing.began_s is not None:
            age_s += max(self._began_s - self.enclosing.began_s, 0)
        if not age_s or found.token is None:
            return True
        self._lead_s = age_s + found.clock_lead_ms / 1000
        found.token, began_ms = backdated(found.token, math.ceil(1000 * self._lead_s))
        return found.written_ms < began_ms

    def fail(self, error: Exception) -> Steps[Any]:
        """Return the old result that hides the loader's exception, or `MISSING`."""
        self._end()
        cause = error.error if isinstance(error, TransactionLost) else error
        ending = Ending.FAILED if isinstance(cause, self.policy.stale_on) else Ending.RAISED
        reaction = AFTER[self.found.state, ending]
        yield from self.give_up(reaction.lease_flags)
        if not (reaction.returns_old and self.may_hide_error) or cause is not error:
            return MISSING
        if self.policy.stale_if_error_s:  # the result may have been invalidated while the loader ran
            self.found = yield from self.lookup.read_again(self.key)
            if self.found.result is MISSING:
                return MISSING
        self.runtime.warn("a refresh failed, so the old value stays", error)
        return self.serve()

    def abandon(self) -> list[Call[Any]]:
        """Stop at any point, as after a cancellation. Return the calls to send in the background."""
        flags = RELEASE if self._began_s is None else AFTER[self.found.state, Ending.CANCELLED].lease_flags
        self._end()
        return [self.lease.give_up(flags)] if self.lookup.may_hold_lease else []

    def give_up(self, flags: int) -> Steps[None]:
        """End the lease without a fill. A caller that has loaded without it can still ask for a pause."""
        if self.lookup.may_hold_lease or (flags & PAUSE and self.lookup.asks_for_lease):
            yield from self._send(self.lease.give_up(flags))
            self.lookup.may_hold_lease = False

    def _fill(self, value: Any) -> Call[Any] | None:
        """Encode a loader's result, and return the write that stores it, if any."""
        function = self.loader.function
        found = self.found
        if isinstance(function, Invocation):
            function.expectation.note(value)
        try:
            ttl_s, tags = self._ttl_and_tags(value)
            if ttl_s == 0:
                return None
            if not fits_its_key(function):
                raise InvalidRequest(f"the arguments of {self.key!r:.200} changed during the call")
            encoded = encode_result(self.requests.codec, function, value)
            call = fill_of(self.requests, self.policy, self.lease, encoded, ttl_s, tags, found)
        except Exception as error:  # the application's serializer and ttl function can raise anything
            report_unstorable(self.runtime, self.policy, function, value, error)
            return None
        self._encoded = encoded
        return None if found.token is None else call

    def _ttl_and_tags(self, value: Any) -> tuple[float | None, list[Key]]:
        """Return the TTL to store a result with, which is 0 to not store it, and its tags."""
        is_variant = self.lookup.is_variant
        tags = list(self.tags)
        ttl_s, grace_s = self.policy.lifetime_of(value, self.runtime.random)
        shape = shape_tag(self.loader.function)
        can_do_without = self.policy.refresh_share and not is_variant and len(tags) + bool(shape) >= TAGS_LIMIT
        if ttl_s and grace_s is not None and not can_do_without:
            assert self._began_s is not None
            load_s = self.runtime.now_s() - self._began_s + self._lead_s
            tags.append(freshness_tag(load_s + ttl_s - grace_s, grace_s))  # an entry is dated by its miss
        if len(tags) < TAGS_LIMIT and shape:
            tags.append(shape)
        if is_variant and (ttl_s is None or ttl_s > VARIANT_LIFETIME_S):
            ttl_s = VARIANT_LIFETIME_S
        return ttl_s, tags

    def _store(self, value: Any, fill: Call[Any]) -> Steps[bool]:
        """Send a fill. Return False if the waiting callers should now all load at once."""
        try:
            yield from self._send(fill)
        finally:
            if self.enclosing.has_written and (fill.failed or fill.result(0)):  # a plain value, which may be stored
                self.enclosing.note_provisional(self.requests.client(), self.lease.key, self._encoded)
        if fill.error is None:
            self.is_overtaken = not fill.result(0)
            if self.is_overtaken and self._lead_s:
                self._discard(value, Reason.CHANGED)
            elif self.runtime.discarding and not self.is_overtaken:
                self.tally().stored()
            # After one overtaken load the next caller takes over. After two, waiting is unlikely to pay.
            return not (self.lookup.has_waited and self.is_overtaken)
        if isinstance(fill.error, InvalidRequest):  # too large for this node
            self._encoded = None
            report_unstorable(self.runtime, self.policy, self.loader.function, value, fill.error)
        else:
            self.policy.counters.cache_errors += 1
            self.runtime.warn("a loaded value was not stored", fill.error)
        return False

    def _send(self, call: Call[Any]) -> Steps[None]:
        """Run a call that other callers wait for."""
        return self.send(self.runtime, (call,), is_urgent=True)
