"""Loads many keys with one call of a batch loader. Each key has its own `Load`, and so the same life cycle.

A batch goes in rounds. It reads its keys, loads and stores those whose lease it got, and only then waits for the rest.
It holds no lease while it waits, and calls within its loader never wait. So it cannot be part of a cycle. It waits for
one key, as a single call does, and then reads all the rest again.

If the loader fails, the batch raises unless every item that it was loading has an old result. The loader always runs
within the call, even with ``background=True``. During an outage, batches do not share loads.
"""

import functools
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import attrs

from dynacache.caching.loading.batch_hits import fresh_results
from dynacache.caching.loading.exchanges import deferred, exchange, together
from dynacache.caching.loading.invocations import fits_its_key
from dynacache.caching.loading.lifecycle import is_cancellation, raise_carried
from dynacache.caching.loading.load import Load, timed
from dynacache.caching.loading.lookups import IN_BATCH, MISSING, max_wait_s, poll_pause_s
from dynacache.caching.loading.policy import Policy
from dynacache.caching.transactions.enclosing import Enclosing
from dynacache.caching.transactions.tracking import UNSETTLED
from dynacache.client.requests import Requests
from dynacache.client.steps import Invoke, Runtime, Sleep, Steps
from dynacache.common.encoding.values import Key, listed
from dynacache.errors import InvalidRequest

ITEMS_LIMIT: Final = 10_000
"""The items of one batch. A larger one would spend its time on renewing leases."""


def checked_items(name: str, given: Any, loader: object) -> list[Any]:
    """Return the distinct items of a batch. Raises InvalidRequest."""
    if not callable(loader):
        raise InvalidRequest(f"loader: got {type(loader).__name__}, expected a function of the missing {name}")
    items = listed(name, given)
    try:
        items = list(dict.fromkeys(items))
    except TypeError as error:
        raise InvalidRequest(f"{name}: expected values that can be the keys of a dict; {error}") from None
    if len(items) > ITEMS_LIMIT:
        raise InvalidRequest(f"{name}: got {len(items)}, expected at most {ITEMS_LIMIT} in one batch")
    return items


def _wait_for(load: Load, patience_s: float) -> Steps[None]:
    """Wait until a key has a value or its lease is free. One caller in the process polls for all that wait for it."""
    load.lookup.exchange = exchange
    try:
        yield from load.lookup.run(patience_s)
    finally:
        load.lookup.exchange = deferred


@attrs.define(eq=False)
class BatchLoad:
    """One call of ``get_or_load_many``, or of a cached function's ``many``."""

    requests: Requests
    policy: Policy
    keys: Mapping[Any, Key | None]
    """By item. An item without a key is loaded, and not cached."""
    loader: Callable[[list[Any]], Any]
    single: Callable[[Any], Any]
    """Returns the loader that an item has in the single form. It gives the result's shape, and is never called."""
    tags: Callable[[Any], Sequence[Key]] = lambda item: ()
    _results: dict[Any, Any] = attrs.field(factory=dict, init=False)
    _uncached: list[Any] = attrs.field(factory=list, init=False)
    """The items that the next call of the loader gets without a `Load`."""
    _enclosing: Enclosing = attrs.field(init=False)

    def run(self, runtime: Runtime | None) -> Steps[dict[Any, Any]]:
        """Return the results by item, in order. A client that is not open has no runtime."""
        keys = self.keys
        results = self._results
        if runtime is None or not keys:
            results = (yield from self._call_loader(list(keys))) if keys else {}
            return {item: results[item] for item in keys if item in results}
        self._uncached = [item for item, key in keys.items() if key is None]
        self.policy.counters.misses += len(self._uncached)
        self.policy.counters.uncacheable += len(self._uncached)
        items: dict[Key, Any] = {}  # the first of each key
        for item, key in keys.items():
            if key is not None:
                items.setdefault(key, item)
        model = self.single(next(iter(keys)))
        self._enclosing = enclosing = Enclosing((self.loader, model), self.policy.follows_transactions)
        enclosing.observe(runtime.now_s)
        hits = {}
        if not enclosing.has_invalidated:
            hits = yield from fresh_results(runtime, self.requests, self.policy, model, list(items))
        loads = {}
        for key, item in items.items():
            if (value := hits.get(key, MISSING)) is not MISSING:
                results[item] = value
                continue
            loader = Invoke(self.single(item))
            load = Load(
                runtime, self.requests, key, loader, self.policy, self.tags(item), send=deferred, enclosing=enclosing
            )
            if key in hits:
                load.lookup.follow_hit()
            loads[load] = item
        if loads or self._uncached:
            yield from self._run_loads(runtime, loads)
        sources = {item: item if key is None else items[key] for item, key in keys.items()}
        return {item: results[source] for item, source in sources.items() if source in results}

    def _run_loads(self, runtime: Runtime, loads: dict[Load, Any]) -> Steps[None]:
        try:
            has_tags = yield from together(runtime, [load.make_tags() for load in loads])
            tagged = [load for load, is_tagged in zip(loads, has_tags, strict=True) if is_tagged]
            waiting = {load: loads[load] for load in tagged if not load.is_bypassed}
            self._uncached += [item for load, item in loads.items() if load not in waiting]
            for load in tagged:
                if load not in waiting:
                    load.tally().bypassed()
            if UNSETTLED:
                held = yield from together(runtime, [load.reuse() for load in waiting])
                for load, value in zip(list(waiting), held, strict=True):
                    if value is not MISSING:
                        self._results[waiting.pop(load)] = value
            began_s = runtime.now_s()
            until_s = began_s + max_wait_s(runtime, self.policy, self._enclosing)
            while waiting := (yield from self._round(runtime, waiting, may_wait=runtime.now_s() < until_s)):
                yield Sleep(poll_pause_s(runtime.now_s() - began_s))
                yield from _wait_for(next(iter(waiting)), until_s - runtime.now_s())
        except BaseException as error:
            releases = [call for load in loads for call in load.abandon()]
            if releases and not isinstance(error, GeneratorExit):
                runtime.start(exchange(runtime, releases))
            raise
        finally:
            self.policy.counters.misses += sum(not load.is_hit for load in loads)

    def _round(self, runtime: Runtime, loads: dict[Load, Any], *, may_wait: bool) -> Steps[dict[Load, Any]]:
        """Read some keys and load what is due. Return those that other callers are loading."""
        findings = yield from together(runtime, [load.lookup.read_and_claim() for load in loads])
        due = {}
        waiting = {}
        for load, found in zip(loads, findings, strict=True):
            load.found = found
        if self._enclosing.has_written:
            yield from together(runtime, [load.step_aside() for load in loads], is_urgent=True)
        for load, item in loads.items():
            found = load.found
            if found.is_served:
                self._results[item] = load.serve()
            elif found.is_taken and may_wait and not runtime.is_loading(load.lease.key):
                load.lookup.has_waited = True
                waiting[load] = item
            else:
                due[load] = item
        if due or self._uncached:
            yield from self._load(runtime, due)
        return waiting

    def _load(self, runtime: Runtime, loads: dict[Load, Any]) -> Steps[None]:
        uncached = self._uncached
        self._uncached = []
        items = [*loads.values(), *uncached]
        for load in loads:
            fits_its_key(load.loader.function)
            load.begin()
        steps = self._enclosing.following(self._call_loader(items))
        if not uncached and all(load.may_hide_error for load in loads):
            steps = runtime.protected(steps, (self.loader, self.single(items[0])), IN_BATCH, self.policy.stale_on)
        try:
            loaded = yield from timed(runtime, self.policy, steps)
        except Exception as error:
            if is_cancellation(error):
                raise
            old = yield from together(runtime, [load.fail(error) for load in loads], is_urgent=True)
            if uncached or any(each is MISSING for each in old):
                raise_carried(error)
                raise
            self._results.update(zip(items, old, strict=True))
        else:
            self._results.update(loaded)
            self._enclosing.observe(runtime.now_s)
            fills = [load.succeed(loaded.get(item, MISSING)) for load, item in loads.items()]
            yield from together(runtime, fills, is_urgent=True)

    def _call_loader(self, items: list[Any]) -> Steps[dict[Any, Any]]:
        loaded = yield Invoke(functools.partial(self.loader, list(items)), IN_BATCH)
        if not isinstance(loaded, Mapping):
            raise InvalidRequest(f"loader: returned {type(loaded).__name__}, expected a dict of the results by item")
        results = {item: loaded[item] for item in items if item in loaded}
        omitted = {str(item): item for item in items if item not in results}
        for key in loaded if omitted else ():
            if key not in results and str(key) in omitted:  # as when IDs come from a URL
                raise InvalidRequest(f"loader: returned the key {key!r:.80} for the item {omitted[str(key)]!r:.80}")
        return results
