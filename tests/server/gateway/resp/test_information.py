"""``INFO`` and ``CONFIG GET`` describe the node and the selected database."""

import pytest

import dynacache
from dynacache.config.resp import RespConfig
from dynacache.errors import InvalidOption
from tests.core.redis.local import Local
from tests.processes.nodes import HOST, free_ports, until
from tests.server.gateway.resp.link import OK, Link, port_of


def info(link):
    return dict(line.split(":", 1) for line in link("INFO").decode().splitlines() if ":" in line)


@pytest.mark.slow
@pytest.mark.processes
def test_fields_follow_the_settings(nodes, tmp_path):
    options = ["--founders", "1", "--resp-port", "0", "--data-dir", str(tmp_path / "data"), "--memory", "128MiB"]
    node = nodes.start(*free_ports(1), *options, "--set", "resp.reported_version=7.4", "--set", "storage.eviction=lfu")
    until(lambda: node.log("node.serving"), 60, "the node serves")
    with dynacache.Client(f"{HOST}:{node.port}", timeout=30) as cache:
        cache.namespace("1").configure({"eviction": "noeviction", "persistent": False})
        cache.namespace("capped").configure({"memory_share": 0.25})
        cache.namespace("2").configure({"mode": "strong"})
    with Link(port_of(node)) as link:
        for database, policy, is_logged in [(0, "allkeys-lfu", True), (1, "noeviction", False)]:
            assert link("SELECT", database) == OK
            fields = info(link)
            assert (fields["maxmemory_policy"], fields["aof_enabled"]) == (policy, str(int(is_logged)))
            assert link("CONFIG GET maxmemory-policy")[1] == policy.encode()
            assert link("CONFIG GET appendonly")[1] == (b"yes" if is_logged else b"no")
        assert (fields["redis_version"], fields["evicted_keys"], fields["expired_keys"]) == ("7.4.0", "0", "0")
        assert int(fields["used_memory"]) < int(fields["maxmemory"])
        assert int(fields["maxclients"]) == int(link("CONFIG GET maxclients")[1]) <= 4_096
        assert link("SET a 1 PX 1") == OK
        until(lambda: info(link)["expired_keys"] == "1", 60, "the expiry is counted")
        until(lambda: info(link)["instantaneous_ops_per_sec"] != "0", 60, "the rate is measured")
        assert link("SELECT capped") == link("SET", "a", "x" * 1_000) == OK
        capped = info(link)
        assert 1_000 < int(capped["used_memory"]) < 2_000
        assert 0 < int(capped["maxmemory"]) <= int(fields["maxmemory"]) // 4

        def is_a_quarter_of_the_room_for_entries():
            """The store's limit follows the size of the process, so it can change between the two requests."""
            own = node.report("node")
            room_bytes = own["limit_bytes"] - own["used_bytes"] + own["entries_bytes"]
            return int(info(link)["maxmemory"]) == room_bytes // 4

        until(is_a_quarter_of_the_room_for_entries, 60, "the share is a quarter of the store")
        assert capped["namespace_capped"] == "keys=1,expires=0,avg_ttl=0"
        assert link("SELECT 2") == OK
        assert link("CONFIG GET appendfsync")[1] == b"always"
        assert int(link("CONFIG GET maxmemory")[1]) == int(fields["maxmemory"]) // 4


@pytest.mark.parametrize("version", ["", "latest", "7.4.0.1", "7.4\r\n"])
def test_a_version_that_clients_cannot_parse_is_refused(version):
    with pytest.raises(InvalidOption, match="reported_version"):
        RespConfig(reported_version=version)


@pytest.mark.parametrize(
    ("command", "hits", "misses"),
    [
        *[(write, 0, 0) for write in ("BLPOP none 0.05", "BLPOP list 1", "BLMOVE list other LEFT LEFT 1")],
        *[(write, 0, 0) for write in ("SETRANGE text 0 x", "EXPIRE text 9 NX", "RENAME text other", "MSETNX a 1 b 2")],
        *[(read, 1, 0) for read in ("GETEX text EX 9", "SORT_RO list", "SRANDMEMBER set -2", "TTL text")],
        *[(read, 1, 1) for read in ("SUNION set none", "MGET text none")],
    ],
)
def test_only_reads_count_and_once_for_each_key(command, hits, misses):
    local = Local()
    session = local.open()
    local.ask(session, "SET text a", "RPUSH list 1 2", "SADD set a")
    assert not local.ask(session, command).startswith(b"-")
    assert (local.node.counters.hits, local.node.counters.misses) == (hits, misses)
