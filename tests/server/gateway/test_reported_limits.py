"""A nearly full collection and a refused script, as an operator sees them on real nodes."""

import json

import pytest

from dynacache import Client, InvalidRequest
from dynacache.cli import main
from tests.processes.nodes import HOST, PATIENT_NODE, free_ports, until
from tests.server.gateway.limits import SMALL_VALUES, meet_limits
from tests.server.gateway.resp.link import Link, port_of
from tests.server.gateway.web import Web

pytestmark = [pytest.mark.slow, pytest.mark.processes]

SECRET = "3f1c9a7e5b2d48c6a0e1f7b9d3c5a8e2"


def test_the_log_the_status_the_alerts_and_the_metrics_agree(nodes, capsys):
    processes = nodes.found(free_ports(3), "--http-port", "0", "--resp-port", "0", *SMALL_VALUES, *PATIENT_NODE)
    server = ["--server", f"{HOST}:{processes[0].port}", "--timeout", "30"]

    def total(metric):
        lines = [line for each in processes for line in Web.of(each)("GET", "/metrics").body.decode().splitlines()]
        return sum(float(line.split()[1]) for line in lines if line.startswith(f"dynacache_{metric} "))

    def logged(event):
        return [(line["namespace"], line["key"][:5]) for each in processes for line in each.log(event)]

    with Link(port_of(processes[1])) as link:
        meet_limits(link)
        assert until(lambda: logged("collection.nearly_full"), 60, "it is logged") == [("7", "hash:")]
        assert until(lambda: logged("collection.full"), 60, "the write is logged") == [("7", "hash:")]
        assert until(lambda: logged("script.too_large"), 60, "the script is logged") == [("7", "hash:")]
        assert main(["cluster", "status", *server]) == 0
        status = capsys.readouterr().out
        assert "the collection 'unacked' in namespace 7 is at 9" in status
        assert "writes to the collection 'unacked' in namespace 7 were refused" in status
        assert "scripts or transactions on 'jobs' in namespace 7 were refused" in status
        metrics = ("collections_nearly_full", "collection_size_refusals_total", "script_size_refusals_total")
        assert list(map(total, metrics)) == [1, 1, 1]
        until(lambda: main(["alerts", *server]) == 3 and "SizeLimit" in capsys.readouterr().out, 60, "it is raised", 1)

        link("DEL unacked")
        assert total("collections_nearly_full") == 0


def test_every_protocol_reports_what_it_refuses_for_size(nodes, capsys):
    node = nodes.start(*free_ports(1), "--founders", "1", "--http-port", "0", "--resp-port", "0", *SMALL_VALUES)
    until(lambda: node.log("node.serving"), 60, "the node serves")
    server = ["--server", f"{HOST}:{node.port}", "--timeout", "30"]
    web = Web.of(node)
    large = bytes(3 << 20)
    with Client(f"{HOST}:{node.port}", timeout=30) as client, Link(port_of(node)) as link:
        assert main(["namespaces", "set", "locks", "--mode", "strong", *server]) == 0
        with pytest.raises(InvalidRequest, match="raise the node's --memory"):
            client.set("native", large)
        link("SET", "redis", "old")
        assert "raise the node's --memory" in str(link("SET", "redis", large))
        assert link("EXISTS", "redis") == 0
        link("SELECT", "locks")
        assert "not strong" in str(link("SET", "strong", bytes(70_000)))
        assert "not strong" in str(link("EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", 1, "lua", bytes(70_000)))
    too_long = {"content-length": str(len(large))}
    assert b"http.body_limit_bytes" in web("PUT", "/cache/put?namespace=app", b"", too_long).body
    assert web("POST", "/cache", b"", too_long).status == 413
    assert b"such as its hash" in web("GET", f"/cache/{'k' * 1025}").body
    capsys.readouterr()
    assert main(["cluster", "status", "--output", "json", *server]) == 0
    rows = json.loads(capsys.readouterr().out)["limits"]
    assert {(row["limit"], row["namespace"], row["key"][:6], row["count"]) for row in rows} == {
        ("value_too_large", "", "native", 1),
        ("value_too_large", "", "redis", 1),
        ("strong_value_too_large", "locks", "strong", 1),
        ("strong_value_too_large", "locks", "lua", 1),
        ("body_too_large", "app", "put", 1),
        ("body_too_large", None, "", 1),
        ("key_too_long", "", "kkkkkk", 1),
    }
    assert "dynacache_request_size_refusals_total 7" in web("GET", "/metrics").body.decode()
    until(lambda: len(node.log("request.too_large")) == len(rows), 60, "each is logged")
    until(lambda: main(["alerts", *server]) == 3 and "SizeLimit" in capsys.readouterr().out, 60, "it is raised", 1)


def test_a_limited_token_is_not_told_the_keys_of_others(nodes, tmp_path, capsys):
    secret = tmp_path / "secret"
    secret.write_text(SECRET)
    node = nodes.start(
        *free_ports(1), "--founders", "1", "--resp-port", "0", "--secret-file", str(secret), *SMALL_VALUES
    )
    until(lambda: node.log("node.serving"), 60, "the node serves")
    server = ["--server", f"{HOST}:{node.port}", "--timeout", "30"]
    with Link(port_of(node)) as link:
        link("AUTH", SECRET)
        meet_limits(link)

    def keys_seen_with(*scope):
        name = f"reader{len(list(tmp_path.glob('reader*')))}"
        assert main(["tokens", "create", name, "--role", "read", *scope, *server, "--secret-file", str(secret)]) == 0
        token = capsys.readouterr().out.strip()
        (tmp_path / name).write_text(token)
        assert main(["cluster", "status", "--output", "json", *server, "--secret-file", str(tmp_path / name)]) == 0
        with Client(f"{HOST}:{node.port}", secret=token, timeout=30) as client:
            output = capsys.readouterr().out + json.dumps(client.report("alerts"))
        return [key for key in ("unacked", "jobs") if key in output]

    assert keys_seen_with() == ["unacked", "jobs"]
    assert keys_seen_with("--namespace", "7", "--prefix", "jo") == ["jobs"]
    assert keys_seen_with("--namespace", "unused") == []
