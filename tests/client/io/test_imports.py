"""What a client loads. Cython modules and pyroaring refuse a second interpreter, as a second mod_wsgi site has."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

import dynacache

pytestmark = [pytest.mark.slow, pytest.mark.every_python]

FRAME = """
import contextlib, json, sys
import dynacache
ADDRESS = "dynacache://{address}?lazy=true&fail_fast=true"
{use}
print(json.dumps(list(sys.modules)))
"""
PLAIN = """
cache = dynacache.Client(ADDRESS)
for call in (lambda: cache.set("k", 1, tags=["t"]), lambda: cache.get_many(["k"]), lambda: cache.delete("k")):
    with contextlib.suppress(dynacache.UnavailableError):
        call()
"""
ASYNCIO = """
import asyncio
async def main():
    async with dynacache.connect(ADDRESS) as cache:
        with contextlib.suppress(dynacache.UnavailableError):
            await cache.set("k", 1)
asyncio.run(main())
"""
CACHED = 'dynacache.Client(ADDRESS).cached(key="k", ttl=1)(lambda: 1)()'
DJANGO = """
import django, django.conf, django.core.cache
backend = {"BACKEND": "dynacache.contrib.django.DynacacheCache", "LOCATION": ADDRESS}
django.conf.settings.configure(
    CACHES={"default": backend | {"OPTIONS": {"IGNORE_EXCEPTIONS": True}}},
    INSTALLED_APPS=["dynacache.contrib.django.Transactions"],
)
django.setup()
django.core.cache.cache.get_or_set("k", lambda: 1)
"""

NUMBERS = {
    "common.datatypes",
    "common.datatypes.arguments",
    "common.datatypes.codes",
    "common.datatypes.listings",
    "common.datatypes.probing",
}
FORMATS = {
    *NUMBERS,
    *(
        "common.datatypes.register",
        "common.versioning",
        "common.versioning.actors",
        "common.versioning.attachments",
        "common.versioning.fill_times",
    ),
    *(
        "common.versioning.hybrid_clock",
        "common.versioning.kernel",
        "common.versioning.marks",
        "common.versioning.ttl_changes",
    ),
    "common.versioning.version",
}
SERVER_PACKAGES = ("common.datatypes", "common.versioning", "core", "server")


@pytest.mark.parametrize(
    ("use", "allowed"),
    [(PLAIN, NUMBERS), (ASYNCIO, NUMBERS), (CACHED, FORMATS), (DJANGO, FORMATS)],
    ids=["plain", "asyncio", "cached", "django"],
)
def test_a_client_loads_only_these_modules_of_the_server(use, allowed, unused_addresses):
    source = FRAME.format(address=unused_addresses[0], use=use)
    output = subprocess.check_output([sys.executable, "-c", source], cwd=Path(dynacache.__file__).parents[1])
    loaded = set(json.loads(output))
    own = {name.removeprefix("dynacache.") for name in loaded if name.startswith("dynacache.")}
    assert {name for name in own if name.startswith(SERVER_PACKAGES)} <= allowed
    assert not loaded & {"pyroaring", "sortedcontainers", "trio"}
    assert ("caching.decorator" in own) == (allowed is FORMATS)
