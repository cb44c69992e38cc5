"""Gives a client's shortcuts a clock and a lock, and resets them in a forked process."""

import os
import threading
import time
import weakref

import attrs

from dynacache.client.near import NearStore
from dynacache.client.routing import Router
from dynacache.client.settings import Settings
from dynacache.client.shortcuts import Shortcuts
from dynacache.types import Level

_all: "weakref.WeakSet[Shortcuts]" = weakref.WeakSet()


def shortcuts_for(settings: Settings, router: Router) -> Shortcuts:
    """Return the shortcuts of a new client. One that reads at level ``strong`` gets no near cache."""
    near, options, lock = settings.near_cache, settings.options, threading.RLock()
    store = None
    if near is not None and options.read_level != Level.STRONG:
        bound_s = min(near.max_staleness, options.max_staleness or near.max_staleness)
        store = NearStore(attrs.evolve(near, max_staleness=bound_s), time.monotonic, lock)
    shortcuts = Shortcuts(time.monotonic, lock, store)
    router.on_hot = shortcuts.set_hot
    _all.add(shortcuts)
    return shortcuts


def after_fork(shortcuts: Shortcuts) -> None:
    """Start afresh: the subscription is the parent's, and one of its threads may have held the lock."""
    shortcuts.lock = threading.RLock()
    shortcuts.spreader.forget(None)
    if shortcuts.near is not None:
        shortcuts.near.lock = shortcuts.lock
        shortcuts.near.reset()


def _reset_all() -> None:
    for shortcuts in list(_all):
        after_fork(shortcuts)


os.register_at_fork(after_in_child=_reset_all)
