"""Both sides of a comparison with a library do the same work."""

import contextlib
import sys
from unittest import mock

import pytest

from dynacache.cli.bench import application
from dynacache.cli.bench.application_calls import Data
from dynacache.cli.bench.application_libraries import CACHED_LOCKED, DJANGO_GET, DJANGO_MIX, LIBRARY_ROWS
from dynacache.cli.bench.redis_servers import ask, start_redis
from dynacache.cli.harness.local_cluster import running_cluster
from dynacache.cli.harness.processes import ProcessGroup

pytestmark = [pytest.mark.processes, pytest.mark.slow]


@pytest.fixture(scope="module")
def addresses():
    with running_cluster(1, "256MiB") as cluster:
        yield cluster.addresses


@pytest.fixture
def redis_port(redis_server_path):
    with ProcessGroup() as group:
        yield start_redis(group, replicas=0).ports[0]


@pytest.mark.parametrize("row", [CACHED_LOCKED, DJANGO_MIX])
def test_one_call_in_ten_loads(row, addresses, redis_port):
    library = LIBRARY_ROWS[row]
    sides = {library.ours: {"addresses": addresses}, library.theirs: {"host": "127.0.0.1", "port": redis_port}}
    for prepare, arguments in sides.items():
        data = Data(20, 8)
        with contextlib.ExitStack() as stack:
            calls = prepare(arguments, data, stack)
            with mock.patch.object(data, "load", wraps=data.load) as load:
                assert all(calls[row]()["body"] for _ in range(50))
            assert load.call_count == 5
            assert row != DJANGO_MIX or calls[DJANGO_GET]().startswith(b"v")
    has_released_locks = "cmdstat_evalsha" in ask(redis_port, "INFO", "commandstats")
    assert has_released_locks == (row == CACHED_LOCKED)


def test_a_missing_library_is_named_and_left_out(monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, "dogpile.cache", None)
    assert not application._is_installed(LIBRARY_ROWS[CACHED_LOCKED])
    assert "needs the package dogpile.cache: pip install 'dynacache[bench]'" in capsys.readouterr().err
