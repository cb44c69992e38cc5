"""The slow log and the counts of commands, on a real node for which every request is slow."""

import json
import urllib.request

import pytest
import redis
from prometheus_client.parser import text_string_to_metric_families

import dynacache
from dynacache.cli import main
from dynacache.common.wire.credentials import format_token, verifier_of
from tests.processes.nodes import HOST, free_ports, nodes_in, until

pytestmark = [pytest.mark.slow, pytest.mark.processes, pytest.mark.xdist_group("statistics")]

SECRET = "a secret for one node of this test"
TOKEN = format_token(b"t" * 32)


@pytest.fixture(scope="module")
def ports(tmp_path_factory):
    native, resp, http = free_ports(3)
    options = ["--founders=1", f"--resp-port={resp}", f"--http-port={http}", f"--secret={SECRET}"]
    with nodes_in(tmp_path_factory.mktemp("node")) as nodes:
        node = nodes.start(native, *options, "--set=observability.slow_request_ms=0")
        until(lambda: node.log("node.serving"), 60, "the node serves")
        grant = {"name": "shop", "role": "write", "prefixes": ["shop:"], "hash": verifier_of(TOKEN).hex()}
        with dynacache.Client(f"{HOST}:{native}", secret=SECRET, timeout=30) as cache:
            cache.command("token_create", grant)
        yield native, resp, http


def test_the_slow_log_names_the_clients_of_all_protocols(ports, capsys, monkeypatch):
    native, resp, http = ports
    operator = redis.Redis(HOST, resp, password=SECRET, client_name="reports")
    with operator, redis.Redis(HOST, resp, password=TOKEN) as shop:
        assert operator.slowlog_reset()
        operator.eval("return ARGV[1]", 1, "other", "private")
        assert operator.blpop("empty", 0.01) is None
        shop.zunionstore("shop:union", ["shop:a"])
        with dynacache.Client(f"{HOST}:{native}", secret=TOKEN, timeout=30) as cache:
            cache.hash("shop:cart").set("tea", "private")
        request = urllib.request.Request(f"http://{HOST}:{http}/cache/shop:web", method="DELETE")
        request.add_header("Authorization", f"Bearer {TOKEN}")
        urllib.request.urlopen(request, timeout=30).close()
        logged = {entry["command"]: entry for entry in operator.slowlog_get(-1)}
        script = logged[b"EVAL return ARGV[1] 1 other private"]
        assert script["client_name"] == b"reports"
        assert script["client_address"].decode() == operator.client_info()["addr"]
        assert not any(word in command for command in logged for word in (TOKEN.encode(), b"BLPOP", b"TRANSACTION"))
        visible = [entry["command"] for entry in shop.slowlog_get(-1)]
        assert visible == [b"DELETE shop:web", b"HASH.SET shop:cart", b"ZUNIONSTORE shop:union shop:a"]
        assert shop.slowlog_len() == 3
        with pytest.raises(redis.exceptions.NoPermissionError):
            shop.slowlog_reset()
        with pytest.raises(redis.ResponseError, match=r"SLOWLOG GET, INFO commandstats, and `dynacache hot`"):
            operator.execute_command("MONITOR")
    monkeypatch.setenv("DYNACACHE_SECRET", SECRET)
    arguments = ["slowlog", "--server", f"{HOST}:{native}", "--count", "100"]
    assert main([*arguments, "--output", "json"]) == 0
    entries = json.loads(capsys.readouterr().out)["entries"]
    senders = {entry["command"][0]: (entry["protocol"], entry["name"]) for entry in entries}
    assert [senders[name] for name in ("ZUNIONSTORE", "HASH.SET", "DELETE")] == [
        ("redis", "shop"),
        ("native", "shop"),
        ("http", ""),
    ]
    assert main(arguments) == 0
    assert "HASH.SET" in capsys.readouterr().out


def test_the_slow_log_has_what_a_client_has_sent_but_no_arguments_of_a_refused_command(ports):
    sent = ["INCR a", "DECRBY a 2", "HSET b f 1", "LPUSH c 1", "ZADD e 1 m", "SETNX f 1", "DEL f"]
    with redis.Redis(HOST, ports[1], password=SECRET) as client:
        client.delete("a", "b")
        client.slowlog_reset()
        for command in sent:
            client.execute_command(*command.split())
        client.pipeline().set("first", "private").incr("second").execute()
        with pytest.raises(redis.ResponseError):
            client.config_set("requirepass", "private")
        logged = [entry["command"].decode() for entry in reversed(client.slowlog_get(-1))]
        client.delete("a", "b")
    assert logged[1:-3] == [" ".join(command.split()[:2]) for command in sent]
    assert logged[-2:] == ["EXEC first (2 commands)", "CONFIG SET"]


def test_the_list_of_clients_shows_a_busy_one(ports):
    with redis.Redis(HOST, ports[1], password=SECRET) as operator, redis.Redis(HOST, ports[1], password=SECRET) as busy:
        before = int(busy.client_info()["tot-cmds"])
        busy.client_setname("busy")
        for _ in range(300):
            busy.get("a")

        def row():
            return next(each for each in operator.client_list() if each["name"] == "busy")

        assert int(row()["tot-cmds"]) == before + 301
        until(lambda: int(row()["idle"]) >= 1, 60, "it is idle")


def test_commands_are_counted_on_every_path(ports):
    with redis.Redis(HOST, ports[1], password=SECRET) as client:

        def calls():
            return {name.removeprefix("cmdstat_"): row["calls"] for name, row in client.info("commandstats").items()}

        before = calls()
        for number in range(20):
            client.set("a", number)
            client.get("a")
            client.mget("a", "b")
            client.incr("count")
            client.pipeline(transaction=False).get("a").set("b", 1).hset("h", "f", 1).hget("h", "f").execute()
        client.execute_command("StrLen", "a")
        with pytest.raises(redis.ResponseError):
            client.execute_command("UNKNOWN")
        grown = {name: count - before.get(name, 0) for name, count in calls().items() if count != before.get(name)}
        expected = {"get": 40, "set": 40, "mget": 20, "incrby": 20, "hset": 20, "hget": 20, "strlen": 1, "info": 1}
        assert grown == expected | {"unknown": 1}  # a refused command is named too
        assert "cmdstat_get" not in client.info()
        # Monitoring agents read these fields by position, or require them by name.
        assert list(client.info("commandstats")["cmdstat_get"]) == ["calls", "usec", "usec_per_call"]


def test_a_refused_command_is_named_everywhere_but_its_client_not_to_a_token(ports, capsys, monkeypatch):
    native, resp, http = ports
    with redis.Redis(HOST, resp, password=SECRET) as operator, redis.Redis(HOST, resp, password=TOKEN) as shop:
        for word in (b"XADD", b"XADD", b'"\x1b\xff'):
            with pytest.raises(redis.ResponseError):
                operator.execute_command(word, "private")
        address = operator.client_info()["addr"]
        row = operator.info("commandstats")["cmdstat_xadd"]
        assert (row["calls"], row["rejected_calls"], row["last_client"]) == (2, 2, address)
        assert "last_client" not in shop.info("commandstats")["cmdstat_xadd"]
    request = urllib.request.Request(f"http://{HOST}:{http}/metrics", headers={"Authorization": f"Bearer {SECRET}"})
    with urllib.request.urlopen(request, timeout=30) as response:
        families = {each.name: each for each in text_string_to_metric_families(response.read().decode())}
    counts = {each.labels["command"]: each.value for each in families["dynacache_refused_commands"].samples}
    assert (counts["XADD"], counts[r'"\x1b\xff']) == (2, 1)
    for secret in (SECRET, TOKEN):
        monkeypatch.setenv("DYNACACHE_SECRET", secret)
        assert main(["cluster", "status", "--server", f"{HOST}:{native}"]) == 0
        printed = capsys.readouterr().out
        assert ("`XADD` was refused: Streams are not" in printed) == (address in printed) == (secret == SECRET)
