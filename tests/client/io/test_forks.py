"""The client on a system without forks, and under a server that forks without telling Python."""

import subprocess
import sys
import threading
import types
from pathlib import Path

import pytest

import dynacache

WITHOUT_FORKS = """
import asyncio, concurrent.futures.thread, logging, os, random, threading, trio
del os.fork, os.register_at_fork
import dynacache
dynacache.Client, dynacache.connect
"""


@pytest.mark.slow
def test_importing_the_client_needs_no_fork_hooks():
    subprocess.run([sys.executable, "-c", WITHOUT_FORKS], cwd=Path(dynacache.__file__).parents[1], check=True)


@pytest.fixture
def uwsgi(monkeypatch):
    module = types.SimpleNamespace(worker_id=lambda: 0, mule_id=lambda: 0)
    monkeypatch.setitem(sys.modules, "uwsgi", module)
    return module


def started_since(before):
    return {thread.name for thread in set(threading.enumerate()) - before}


@pytest.mark.parametrize("lazy", [False, True])
def test_a_near_cache_starts_in_the_workers_of_uwsgi_and_not_before(uwsgi, lazy):
    before = set(threading.enumerate())
    with dynacache.Client("memory://uwsgi", near_cache=dynacache.NearCache(), lazy=lazy, timeout=60) as cache:
        cache.set("flags", 1)
        assert (cache.get("flags"), cache.near_cache_statistics().entries) == (1, 0)
        assert "dynacache near cache" not in started_since(before)
        uwsgi.worker_id = lambda: 1
        assert cache.get("flags") == 1
        assert "dynacache near cache" in started_since(before)


def test_an_outage_starts_no_thread_before_uwsgi_forks(uwsgi, unused_addresses):
    before = set(threading.enumerate())
    with dynacache.Client(unused_addresses, lazy=True, timeout=0.05) as cache:
        with pytest.raises(dynacache.DynacacheError):
            cache.get("flags")
        assert "dynacache-ping" not in started_since(before)


FORK_DURING_AN_IMPORT = """
import os, signal, sys, threading
import dynacache

cache = dynacache.Client("memory://forks")
cache.get("tea")
is_importing, is_forking = threading.Event(), threading.Event()


def pause_the_import(event, arguments):
    if event == "exec" and "caching" in arguments[0].co_filename and not is_forking.is_set():
        is_importing.set()
        is_forking.wait()


sys.addaudithook(pause_the_import)
os.register_at_fork(before=is_forking.set)  # the last hook runs first
threading.Thread(target=getattr, args=(cache, "get_or_load")).start()
assert is_importing.wait(60)
if not (child := os.fork()):
    signal.alarm(60)
    os._exit(cache.get_or_load("coffee", lambda: 4, ttl=60))
assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 4
"""


@pytest.mark.slow
@pytest.mark.every_python
def test_a_child_that_is_forked_during_the_first_load_can_load():
    subprocess.run([sys.executable, "-c", FORK_DURING_AN_IMPORT], cwd=Path(dynacache.__file__).parents[1], check=True)


FIRST_ASYNC_CALL = """
import asyncio, sys
import dynacache
from dynacache.common.imports import IMPORTING

unlocked = []


async def call():
    if sys.argv[1] == "async client":
        async with dynacache.connect("memory://first") as cache:
            await cache.get("tea")
    else:
        await dynacache.Client("memory://first").cached(ttl=60)(price)()


async def price():
    return 3


def note(event, arguments):
    if event == "exec" and "anyio" in arguments[0].co_filename and not IMPORTING._is_owned():
        unlocked.append(arguments[0].co_filename)


sys.addaudithook(note)
asyncio.run(call())
assert not unlocked, unlocked
"""


@pytest.mark.slow
@pytest.mark.parametrize("caller", ["async client", "async function"])
def test_anyio_is_imported_under_the_lock(caller):
    command = [sys.executable, "-c", FIRST_ASYNC_CALL, caller]
    subprocess.run(command, cwd=Path(dynacache.__file__).parents[1], check=True)
