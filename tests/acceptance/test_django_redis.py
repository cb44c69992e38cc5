"""The Django backend's extensions give the results that django-redis gives on Redis."""

import random
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest
from django.conf import settings
from django_redis.cache import RedisCache
from redis.exceptions import LockError, LockNotOwnedError

from dynacache.cli.bench.redis_servers import start_server
from dynacache.cli.harness.processes import ProcessGroup, free_ports
from dynacache.contrib.django import DynacacheCache
from tests.acceptance.contention import WORKERS, take_turns
from tests.processes.nodes import HOST, PATIENT_NODE, nodes_in, until

pytestmark = [pytest.mark.slow, pytest.mark.processes, pytest.mark.xdist_group("django-redis")]

HOUR_S = 3600


@pytest.fixture(scope="module")
def ports(redis_server_path, tmp_path_factory):
    ports = free_ports(2)
    with ProcessGroup() as group, nodes_in(tmp_path_factory.mktemp("django")) as nodes:
        start_server(group, ports[0])
        nodes.found(ports[1:], *PATIENT_NODE)
        yield ports


@pytest.fixture
def caches(ports, request):
    if not settings.configured:
        settings.configure()
    name = uuid.uuid4().hex
    params = {"KEY_PREFIX": f"{name}[*]"}
    options = getattr(request, "param", {})
    theirs = RedisCache(f"redis://{HOST}:{ports[0]}", params | {"OPTIONS": {"SOCKET_TIMEOUT": 60}})
    ours = DynacacheCache(f"dynacache://{HOST}:{ports[1]}/{name}?timeout=60s", params | {"OPTIONS": options})
    yield theirs, ours
    theirs.client.do_close_clients()
    ours.client.close()


@pytest.fixture(params=[0, 1], ids=["django-redis", "dynacache"])
def cache(request, caches):
    return caches[request.param]


def draw_call(chance):
    key = chance.choice(["a", "ab", "b:1", "é*"])
    pattern = chance.choice(["*", "a*", "?", "[ab]?*", "*:1", "é\\*", "a", "[^a]*", "none*"])
    seconds = HOUR_S * chance.choice([-1, 0, 1, 2, 3])
    span = timedelta(seconds=seconds)
    when = datetime.now(UTC) + span - timedelta(seconds=1)
    value = (key, chance.random(), chance.choice([seconds, None]))
    return chance.choice(
        [
            *[("set", value, {flag: True}) for flag in ("nx", "nx", "nx", "nx", "nx", "xx", "xx")],
            *[(name, (key,), {}) for name in ("get", "ttl", "pttl", "persist")],
            ("expire", (key, chance.choice([seconds, span])), {}),
            ("pexpire", (key, chance.choice([1000 * seconds, span])), {}),
            ("expire_at", (key, chance.choice([int(when.timestamp()), when])), {}),
            ("pexpire_at", (key, chance.choice([1000 * int(when.timestamp()), when])), {}),
            ("keys", (pattern,), {}),
            ("iter_keys", (pattern,), {"itersize": 2}),
            ("delete_pattern", (pattern,), chance.choice([{}, {"itersize": 100_000}, {"prefix": "other"}])),
        ]
    )


def comparable(name, result):
    if name.endswith("ttl") and result:
        return type(result), round(result / HOUR_S / (1000 if name == "pttl" else 1))
    return type(result), sorted(result) if name.endswith("keys") else result


@pytest.mark.parametrize("caches", [{"read_level": "one"}], indirect=True)  # for quick scans
def test_random_calls_agree(caches):
    chance = random.Random(1)
    for _ in range(600):
        name, args, options = draw_call(chance)
        version = chance.choice([None, 2])
        theirs, ours = (comparable(name, getattr(each, name)(*args, version=version, **options)) for each in caches)
        assert ours == theirs, (name, args, options)


TIMEOUTS = [(), (None,), (0,), (-1,), (2 * HOUR_S,)]
CALLS = [
    *[(name, ("k",), {}) for name in ("get", "has_key", "delete", "ttl", "pttl", "persist", "keys", "delete_pattern")],
    *[(name, ("k",), {}) for name in ("incr", "decr", "incr_version", "decr_version")],
    *[(name, (["k"],), {}) for name in ("get_many", "delete_many")],
    *[(name, ("k", 9, *timeout), {}) for name in ("set", "add", "get_or_set") for timeout in TIMEOUTS],
    *[("set", ("k", 9, *timeout), {flag: True}) for flag in ("nx", "xx") for timeout in TIMEOUTS],
    *[("get_or_set", ("k", lambda: 9, *timeout), {}) for timeout in TIMEOUTS],
    *[("set_many", ({"k": 9}, *timeout), {}) for timeout in TIMEOUTS],
    *[("touch", ("k", *timeout), {}) for timeout in TIMEOUTS],
    *[(name, ("k", timeout), {}) for name in ("expire", "pexpire") for timeout in (0, timedelta(hours=2))],
    *[(name, ("k", 1), {}) for name in ("expire_at", "pexpire_at")],
    ("incr", ("k", 0.5), {}),
    ("incr", ("k",), {"ignore_key_check": True}),
]


def outcome(cache, timeout, value, name, args, options):
    """Return what a call gives, and the value and timeout that it leaves in each version. The key may be missing."""
    for version in range(3):
        cache.delete("k", version=version)
    cache.set("k", value, timeout)
    try:
        result = getattr(cache, name)(*args, **options)
    except ValueError:
        result = ValueError
    if name.endswith("ttl"):
        result = comparable(name, result)
    left = [(cache.get("k", version=version), cache.ttl("k", version=version)) for version in range(3)]
    return result, [(value, ttl and round(ttl / 300)) for value, ttl in left]


@pytest.mark.parametrize("caches", [{"read_level": "one"}], indirect=True)
@pytest.mark.parametrize(("timeout", "value"), [(0, 1), (None, 1), (HOUR_S, 1), (None, 1.5), (HOUR_S, 1.5)])
def test_each_method_agrees_or_differs_as_the_guide_says(caches, timeout, value):
    for name, args, options in CALLS:
        (expected, theirs), (result, ours) = (outcome(each, timeout, value, name, args, options) for each in caches)
        if name in ("set", "delete_many") and not options:
            expected = None
        elif name == "set_many":
            expected = []
        elif (name, args, timeout) == ("touch", ("k", None), None):
            expected = True
        assert (result, ours) == (expected, theirs), (name, args, options)


def test_incr_can_create_its_key(cache):
    assert [cache.incr("n", 2, ignore_key_check=True) for _ in range(2)] == [2, 4]
    assert [cache.get("n"), cache.ttl("n")] == [4, None]


def test_more_patterns_than_can_be_in_force(cache):
    cache.set_many({f"page.{number}.html": 1 for number in range(132)})
    assert {cache.delete_pattern(f"*.{number}.*") for number in range(1, 132)} == {1}
    assert cache.keys("*") == ["page.0.html"]


def test_threads_that_share_a_lock_take_turns(cache):
    take_turns([cache.lock("shared", timeout=60, sleep=0.005)] * WORKERS)


def test_the_states_of_a_lock(cache):
    lock = cache.lock("job", thread_local=False)
    other = cache.lock("job", timeout=60, blocking_timeout=0.01)
    assert [lock.locked(), lock.acquire(), lock.owned(), other.locked(), other.owned()] == [
        False,
        True,
        True,
        True,
        False,
    ]
    assert [lock.acquire(blocking=False), other.acquire(), cache.lock("job", 2, 60).acquire()] == [False, False, True]
    for misuse in (other.__enter__, other.release, other.reacquire, lambda: lock.extend(1)):
        with pytest.raises(LockError):
            misuse()
    with ThreadPoolExecutor(1) as threads:
        assert threads.submit(lock.release).result() is None
    assert [lock.locked(), lock.owned()] == [False, False]


def test_an_expired_lock_is_not_owned(cache):
    lock = cache.lock("job", timeout=0.05)
    assert lock.acquire()
    until(lambda: not lock.locked(), 60, "the lock expires")
    with cache.lock("job", blocking=False) as other:
        for late in (lock.reacquire, lock.release):
            with pytest.raises(LockNotOwnedError):
                late()
        assert [lock.owned(), other.owned()] == [False, True]
