"""Cached functions of Django's backend. Each call uses the backend that the function's alias has at that moment.

If that backend is of another kind, or is missing, the function runs uncached and its invalidations do nothing.

With Django's default key settings, a result carries each tag twice, as ``product:7`` and as ``:1:product:7``, so that
the client and the command line reach it too. A result has room for 62 tags. If it has more than 30 of its own, they may
therefore miss the last ones.
"""

import copy
import functools
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from typing import Any, Final

import attrs
from django.conf import settings
from django.core.cache import InvalidCacheBackendError, caches
from django.core.cache.backends.base import BaseCache, default_key_func
from django.core.cache.backends.dummy import DummyCache

from dynacache.caching.annotations import is_async
from dynacache.caching.decorator import Caching, Driver
from dynacache.caching.django.imported import marking_imports
from dynacache.caching.django.keys import scoped
from dynacache.caching.django.tenancy import InEventLoop, lacks_tenant, refuse_in_event_loop
from dynacache.caching.io import blocking
from dynacache.caching.keys.call_keys import Naming
from dynacache.caching.loading.lookups import MISSING
from dynacache.client.calls import Call
from dynacache.client.io.blocking.client import Client
from dynacache.client.settings import Settings
from dynacache.common.encoding.values import Key
from dynacache.common.imports import IMPORTING
from dynacache.errors import InvalidRequest

_UNSCOPED: Final = (
    "cache.client.cached ignores KEY_FUNCTION, so all tenants would share its results; use cache.cached instead."
    " For results that they may share, use the `cached` of an alias without KEY_FUNCTION"
)


def follow_transactions() -> None:
    """Make cached functions follow the site's database transactions."""
    with IMPORTING:
        # the cache alone needs no database
        from dynacache.caching.transactions.integrations.django_transactions import install

    if settings.configured:
        install()


class BackendClient(Client):
    """The client of the aliases that have one location and the same options."""

    has_tenants = False
    """One of the aliases has."""

    def _start(self, settings: Settings) -> None:
        super()._start(attrs.evolve(settings, codec=marking_imports(settings.codec)))

    def at_first_owner(self) -> AbstractContextManager[None]:
        """Return a context whose reads go to the first owner, because the backend acts on their results."""
        return self._host.at_first_owner()

    def _driver_for(self, function: object) -> Driver:
        if self.has_tenants:
            raise InvalidRequest(_UNSCOPED)
        follow_transactions()
        return blocking.driver_for(self, function)


class Backend(BaseCache):  # type: ignore[misc]
    """What a cached function needs of `DynacacheCache`."""

    client: BackendClient
    _has_tenants: bool
    """Its keys may depend on the calling thread."""

    @property
    def _has_key_function(self) -> bool:
        return self.key_func is not default_key_func or type(self).make_key is not BaseCache.make_key

    def _bare_tags(self, tags: Iterable[Key], version: int | None = None) -> list[Key]:
        """Return tags as the client and the command line name them, if the backend has Django's default keys."""
        version = self.version if version is None else version
        if self._has_key_function or self.key_prefix or str(version) != "1":
            return []
        return [tag.encode(errors="surrogatepass") if isinstance(tag, str) else tag for tag in tags]


def driver_for(backend: Backend, alias: str | None, function: object) -> Driver:
    """Return the driver of a cached function. A backend that the application has made itself has no alias."""
    follow_transactions()
    scope = _AliasScope(backend, alias)
    return attrs.evolve(blocking.driver_for(backend.client, function), scope=scope, caching=_OfAlias)


@attrs.frozen
class _AliasScope:
    """Each thread or task has its own backend, whose prefix or version the application may change."""

    _first: Backend
    _alias: str | None

    def backend(self) -> BaseCache:
        try:
            return self._first if self._alias is None else caches[self._alias]
        except InvalidCacheBackendError:  # a test's settings lack the alias
            return DummyCache("", {})

    def name(self, key: Key) -> Key:
        backend = self.backend()
        if isinstance(backend, Backend) and backend._has_tenants:
            refuse_in_event_loop()
        return scoped(backend.make_key, key)

    def bare_tags(self, tags: Iterable[Key]) -> list[Key]:
        backend = self.backend()
        return backend._bare_tags(tags) if isinstance(backend, Backend) else []


class _Uncached(Caching):
    """A function's operations under a backend of another kind."""

    def key_of(self, args: tuple[Any, ...], kwargs: dict[str, Any], scoped: Naming | None = None) -> None:
        return None

    def refresh(self, instance: tuple[Any, ...], /, *args: Any, **kwargs: Any) -> Any:
        return self.call(*self.binder.completed("refresh", instance, args, kwargs), **kwargs)

    def remove(self, build: Callable[[Key], Call[Any]], names: Iterable[Key]) -> Any:
        return self.driver.remove()


@attrs.define(eq=False)
class _OfAlias(Caching):
    """Passes each operation to a variant for the alias's backend. All variants share keys, statistics and warnings."""

    is_async: bool = attrs.field(init=False)
    scope: _AliasScope = attrs.field(init=False)
    _variant: Callable[..., Caching] = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        assert isinstance(self.keys.scope, _AliasScope)
        self.is_async = is_async(self.function)
        self.scope = self.keys.scope
        self._variant = functools.cache(self._new_variant)

    def _current(self) -> Caching:
        return self._variant_for(self.scope.backend())

    def _variant_for(self, backend: BaseCache) -> Caching:
        if not isinstance(backend, Backend):
            return self._variant(_Uncached, None, False)
        is_untrusted = backend._has_tenants and (self.is_async or lacks_tenant())  # its loop may not have begun yet
        return self._variant(InEventLoop if is_untrusted else Caching, backend.client, backend._has_tenants)

    def _new_variant(self, kind: type[Caching], client: Client | None, has_tenants: bool) -> Caching:
        driver = self.driver if client is None else blocking.driver_for(client, self.function)
        policy = copy.copy(self.policy)
        policy.background &= not has_tenants  # another thread would have no tenant
        return kind(self.function, self.keys, driver, policy, self.expectation, self.warned_of)

    def wrapper(self) -> Any:
        """Django's lookup of an alias is slow, so a call takes its variant and its key from the same one."""

        async def of_async(*args: Any, **kwargs: Any) -> Any:
            backend = self.scope.backend()
            variant = self._variant_for(backend)
            key = variant.key_of(args, kwargs, functools.partial(scoped, backend.make_key))
            value = variant.peek(key)
            return await variant.load(key, args, kwargs) if value is MISSING else value

        def of_plain(*args: Any, **kwargs: Any) -> Any:
            backend = self.scope.backend()
            variant = self._variant_for(backend)
            key = variant.key_of(args, kwargs, functools.partial(scoped, backend.make_key))
            value = variant.peek(key)
            return variant.load(key, args, kwargs) if value is MISSING else value

        return of_async if self.is_async else of_plain

    def refresh(self, instance: tuple[Any, ...], /, *args: Any, **kwargs: Any) -> Any:
        return self._current().refresh(instance, *args, **kwargs)

    def many(self, instance: tuple[Any, ...], items: Any, loader: Callable[..., Any], /, **shared: Any) -> Any:
        return self._current().many(instance, items, loader, **shared)

    def invalidate(self, instance: tuple[Any, ...], /, *args: Any, **kwargs: Any) -> Any:
        return self._current().invalidate(instance, *args, **kwargs)

    def invalidate_all(self) -> Any:
        return self._current().invalidate_all()
