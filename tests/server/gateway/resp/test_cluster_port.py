"""The cluster port of real nodes: setting it up, the slot map, and how that follows the members."""

import ssl

import pytest

import dynacache
from dynacache.cli import main
from dynacache.common.placement.partitions import SLOT_COUNT, slot_of
from dynacache.common.wire.credentials import format_token, verifier_of
from tests.processes.nodes import HOST, PATIENT_NODE, founding, free_ports, nodes_in, until
from tests.server.gateway.resp.link import OK, Link, error_of, port_of

pytestmark = [pytest.mark.slow, pytest.mark.processes]

SECRET = "a secret for the workers of this test"
KEYS = [b"key:%d" % number for number in range(100)]


def _ports_by_slot(link):
    ranges = until(lambda: not error_of(reply := link("CLUSTER SLOTS")) and reply, 60, "the port serves")
    ports = [port for first, last, (_, port, _) in ranges for _ in range(first, last + 1)]
    assert len(ports) == SLOT_COUNT
    return ports


def _wait_for_map(link, ports):
    until(lambda: set(_ports_by_slot(link)) == set(ports), 60, f"the map names {ports}")


def _keys_at(link, port):
    def find():
        by_slot = _ports_by_slot(link)
        return {key for key in KEYS if by_slot[slot_of(key)] == port}

    return until(find, 60, f"the map names {port}")  # a node leaves it briefly while it starts or stalls


def _wait_for_redirection(link, key, address):
    until(lambda: error_of(link("GET", key)) == f"MOVED {slot_of(key)} {address}", 60, f"a read is sent to {address}")


def _wait_until_only_slots_are_missing(link):
    until(
        lambda: "`dynacache namespaces set cluster --slots`" in error_of(link("PING")), 60, "the error names the step"
    )
    assert error_of(link("SET a 1")) == error_of(link("CLUSTER SLOTS")) == error_of(link("PING"))


def _check_descriptions(link, own_port):
    slots, nodes, shards = link.pipeline(["CLUSTER SLOTS", "CLUSTER NODES", "CLUSTER SHARDS"])  # all from one map
    own_id = link("CLUSTER MYID")
    from_nodes = set()
    for line in nodes.decode().splitlines():
        node_id, address, flags, *_ = fields = line.split()
        assert (flags == "myself,master") == (node_id.encode() == own_id) == address.startswith(f"{HOST}:{own_port}@")
        from_nodes |= {(*map(int, each.split("-")), node_id.encode()) for each in fields[8:]}
    from_shards = {
        (first, last, node[1])
        for _, bounds, _, (node,) in shards
        for first, last in zip(bounds[::2], bounds[1::2], strict=True)
    }
    assert from_nodes == from_shards == {(first, last, node_id) for first, last, (_, _, node_id) in slots}
    assert b"cluster_state:ok\r\ncluster_slots_assigned:16384\r\n" in link("CLUSTER INFO")
    assert link("CLUSTER KEYSLOT a{foo}b") == 12182
    assert link.pipeline(["READONLY", "READWRITE", "ASKING"]) == [OK] * 3
    assert b"cluster" in link("HELLO")
    assert "`dynacache cluster join`" in error_of(link("CLUSTER MEET 10.0.0.1 7000"))


def test_the_map_follows_a_rollout_a_kill_and_a_stop(tmp_path):
    *ports, first_port, second_port, third_port = free_ports(6)
    with nodes_in(tmp_path) as nodes:

        def start(number, *options):
            return nodes.start(ports[number], *founding(ports, ports[number]), *PATIENT_NODE, *options)

        first = start(0, "--resp-cluster-port", str(first_port))
        second = start(1, "--resp-cluster-port", str(second_port))
        third = start(2, "--resp-port", "0")
        nodes.agree([first, second, third])
        with Link(first_port) as link, Link(second_port) as other, Link(port_of(third)) as standalone:
            _wait_until_only_slots_are_missing(link)
            set_slots = ["namespaces", "set", "cluster", "--slots", "--server", f"{HOST}:{ports[0]}"]
            until(lambda: main(set_slots) == 0, 60, "the nodes have agreed on a version that has slots", 0.5)
            _wait_for_map(link, [first_port, second_port])
            until(lambda: link("CLUSTER SLOTS") == other("CLUSTER SLOTS"), 60, "the nodes have the same map")
            _check_descriptions(link, first_port)
            assert link.pipeline([("SET", key, key) for key in KEYS]) == [OK] * len(KEYS)
            assert "unknown command 'CLUSTER'" in error_of(standalone("CLUSTER SLOTS"))
            assert standalone("SELECT cluster") == OK
            until(lambda: standalone("MGET", *KEYS) == KEYS, 60, "the other port has the same keys")

            earlier_keys = _keys_at(link, first_port)
            third.kill()
            third = start(2, "--resp-cluster-port", str(third_port))
            _wait_for_map(link, [first_port, second_port, third_port])
            _wait_for_redirection(link, min(_keys_at(link, third_port)), f"{HOST}:{third_port}")
            own_key = min(earlier_keys & _keys_at(link, first_port))

            assert link("CLIENT SETINFO LIB-NAME go-redis(,go1.24)") == OK
            third.kill()
            _wait_for_redirection(link, own_key, f"{HOST}:{first_port}")
            _wait_for_map(other, [first_port, second_port])

            first.terminate()
            _wait_for_map(other, [second_port])
            assert link("SET", own_key, "served") == OK
            _wait_for_redirection(link, own_key, f"{HOST}:{second_port}")
        assert first.exit_code() == 0
        assert [each.said() for each in (first, second)] == ["", ""]
        assert first.log("message.failed") + second.log("message.failed") == []


def test_a_drained_node_delivers_messages_to_earlier_and_later_subscribers(tmp_path):
    with nodes_in(tmp_path) as nodes:
        drained, other = nodes.found(free_ports(2), "--resp-port", "0", *PATIENT_NODE)
        address = f"{HOST}:{drained.port}"
        with dynacache.Client(address, timeout=30) as cache, Link(port_of(other)) as earlier:
            assert earlier("SUBSCRIBE news") == [b"subscribe", b"news", 1]
            cache.command("drain", {"node": drained.report()["node"]}, address=address)
            with cache.listen("news") as later:
                for text in (b"first", b"second", b"third"):
                    with Link(port_of(drained)) as publisher:
                        assert publisher("PUBLISH", "news", text) == 2
                    assert earlier.read() == [b"message", b"news", text]
                    assert later.get(30).data == text


def test_workers_with_tls_tokens_and_an_advertised_host(tmp_path):
    assert main(["tls", "init", HOST, "--directory", str(tmp_path)]) == 0
    tls = ssl.create_default_context(cafile=tmp_path / "ca.pem")
    options = ["--founders", "1", "--workers", "2", "--resp-cluster-port", "0", "--secret", SECRET, *PATIENT_NODE]
    options += ["--tls-cert", f"{tmp_path}/{HOST}.pem", "--tls-key", f"{tmp_path}/{HOST}-key.pem"]
    options += ["--tls-ca", f"{tmp_path}/ca.pem", "--set", "resp.cluster_advertise_host=localhost"]
    tokens = {"cluster": format_token(b"c" * 32), "other": format_token(b"o" * 32)}
    with nodes_in(tmp_path) as nodes:
        supervisor = nodes.start(0, *options)
        until(lambda: len(supervisor.log("node.serving")) == 2, 60, "both workers serve")
        ports = [int(line["url"].rpartition(":")[2]) for line in supervisor.log("resp.cluster_listening")]
        address = f"{HOST}:{supervisor.log('node.listening')[0]['port']}"
        (tmp_path / "secret").write_text(SECRET)
        credentials = ["--server", address, "--secret-file", f"{tmp_path}/secret", "--tls-ca", f"{tmp_path}/ca.pem"]
        until(lambda: main(["namespaces", "set", "cluster", "--slots", *credentials]) == 0, 60, "it has slots", 0.5)
        with dynacache.Client(address, secret=SECRET, tls=tls, timeout=30) as cache:
            for name, token in tokens.items():
                grant = {"name": name, "role": "write", "hash": verifier_of(token).hex(), "namespaces": [name]}
                cache.command("token_create", grant)
        with Link(ports[0], tls=tls) as link:
            assert error_of(link("CLUSTER SLOTS")).startswith("NOAUTH")
            assert link("AUTH", tokens["other"]) == OK
            assert error_of(link("SET a 1")).startswith("NOPERM")
            assert link("AUTH", tokens["cluster"]) == OK
            _wait_for_map(link, ports)
            key = min(_keys_at(link, ports[1]))
            assert link("SET", key, 1) == OK
            _wait_for_redirection(link, key, f"localhost:{ports[1]}")
        supervisor.terminate()
        assert supervisor.exit_code() == 0
