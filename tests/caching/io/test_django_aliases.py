"""Clearing one alias of Django's cache does not empty another by accident."""

import types

import environ
import pytest
from django.core.cache import CacheHandler
from django.core.exceptions import ImproperlyConfigured

from dynacache.contrib import django

BACKEND = "dynacache.contrib.django.DynacacheCache"
NODE = "127.0.0.1:1"  # never connected to


@pytest.fixture
def clear(monkeypatch):
    """Clears the first of some aliases, and returns the namespace that is flushed."""

    def run(*aliases):
        caches = CacheHandler(dict(zip(("default", "sessions"), aliases, strict=True)))
        monkeypatch.setattr(django, "caches", caches)
        return caches["default"].clear()

    monkeypatch.setattr(django, "settings", types.SimpleNamespace(configured=True))
    monkeypatch.setattr(django._MinorityWrites, "flush", lambda self: self.requests.namespace)
    return run


def alias(location, **more):
    return {"BACKEND": BACKEND, "LOCATION": location, **more}


def test_aliases_that_have_lost_their_namespaces_refuse(clear, monkeypatch):
    monkeypatch.setitem(environ.Env.CACHE_SCHEMES, "dynacache", BACKEND)
    aliases = [environ.Env.cache_url_config(f"dynacache://{NODE}/{name}") for name in ("pages", "sessions")]
    with pytest.raises(ImproperlyConfigured, match=r"\['default', 'sessions'\].*env\.str"):
        clear(*aliases)


def test_one_node_in_common_is_enough_to_refuse(clear):
    with pytest.raises(ImproperlyConfigured, match="would empty"):
        clear(alias(NODE), alias(f"dynacache://127.0.0.1:2,{NODE}/django"))


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (alias(NODE), alias(f"dynacache://{NODE}/sessions")),
        (alias(NODE), alias("127.0.0.1:2")),
        (alias(NODE), {"BACKEND": "django.core.cache.backends.locmem.LocMemCache", "LOCATION": NODE}),
        (alias(NODE), {"BACKEND": "not.installed.Cache"}),
        (alias(f"dynacache://{NODE}/django"), alias(NODE, KEY_PREFIX="sessions")),
        (alias(NODE, OPTIONS={"NAMESPACE": "django"}), alias(NODE)),
        (alias("memory://"), alias("memory://")),
    ],
)
def test_aliases_that_are_apart_or_share_on_purpose_are_cleared(clear, first, second):
    assert clear(first, second) == "django"
