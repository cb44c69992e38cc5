"""Certificates, TLS sessions in memory, and encrypted gossip."""

import ssl

import msgpack
import pytest

from dynacache.cli import main
from dynacache.common.tls.authority import Authority
from dynacache.common.tls.contexts import client_context
from dynacache.config import MembershipConfig
from dynacache.core.cluster.swim.datagram import DatagramCodec, Packet, Rejection
from dynacache.errors import InvalidOption, TlsFailed
from tests.common.tls.sessions import connect, load


@pytest.fixture
def folder(tmp_path):
    assert (
        main(["tls", "init", "cache1,10.0.0.5", "*.pods.example", "--client", "web", "--directory", str(tmp_path)]) == 0
    )
    return tmp_path


def test_init_makes_certificates_that_strict_clients_accept_and_keeps_its_authority(folder):
    ca = (folder / "ca.pem").read_bytes()
    assert main(["tls", "init", "cache2", "--directory", str(folder)]) == 0
    assert (folder / "ca.pem").read_bytes() == ca
    assert {path.stat().st_mode & 0o777 for path in folder.glob("*-key.pem")} == {0o600}
    context = client_context(folder / "ca.pem")
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    for name, host in (("cache1", "10.0.0.5"), ("cache2", "localhost"), ("wildcard.pods.example", "a.pods.example.")):
        node = load(folder, host, name)
        assert (node.problem, connect(node, context, host)[0].is_established) == ("", True)


@pytest.mark.parametrize("host", ["cache1:7400", "0.0.0.0", "ca", "ca-key", "../up", ""])
def test_init_refuses_a_bad_host_before_it_writes(host, tmp_path):
    assert main(["tls", "init", host, "--directory", str(tmp_path)]) == 2
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("is_trusted", "hosts", "days", "expected"),
    [
        (True, ["cache1"], -1, "the certificate has expired"),
        (False, ["cache1"], 1, "the certificate is not signed by a trusted certificate authority"),
        (True, ["cache2"], 1, "the certificate is not valid for the host name 'cache1'"),
    ],
)
def test_the_node_and_its_clients_say_what_is_wrong_with_a_certificate(folder, is_trusted, hosts, days, expected):
    (Authority.load(folder) if is_trusted else Authority.create()).issue("n", hosts, days).save(folder, "cache1")
    node = load(folder)
    assert node.problem.startswith(expected)
    with pytest.raises(TlsFailed, match=expected):
        connect(node, client_context(folder / "ca.pem"))


@pytest.mark.parametrize(
    ("key", "expected"),
    [("web-key.pem", "does not belong to the certificate"), ("absent.pem", "No such file"), ("ca.pem", "PEM format")],
)
def test_an_unusable_key_is_named(folder, key, expected):
    with pytest.raises(InvalidOption, match=f"{key}: .*{expected}"):
        load(folder, key=key)


def test_client_certificates_can_be_required(folder):
    node = load(folder, require_client_cert=True)
    with pytest.raises(TlsFailed, match="no client certificate"):
        connect(node, client_context(folder / "ca.pem"))
    assert connect(node, client_context(*(folder / each for each in ("ca.pem", "web.pem", "web-key.pem"))))[
        1
    ].is_established


@pytest.mark.parametrize("piece_bytes", [997, 16_406, 10**6])
def test_all_plaintext_is_returned_however_the_bytes_are_cut(folder, piece_bytes):
    node, data = load(folder), bytes(range(256)) * 500
    client, server = connect(node, node.client)
    sent = b"".join([client.encrypt(data), client.encrypt(b"a"), client.encrypt(b"b")])
    assert (
        b"".join(server.decrypt(sent[at : at + piece_bytes]) for at in range(0, len(sent), piece_bytes)) == data + b"ab"
    )
    assert (server.decrypt(client.goodbye()), server.is_closed) == (b"", True)


def codec(name, keys, encrypt):
    made = DatagramCodec(MembershipConfig(), name, b"cluster")
    made.set_keyring(keys, encrypt=encrypt)
    return made


def test_encrypted_gossip_hides_its_content_and_refuses_changes_replays_and_other_keys():
    messages = [msgpack.packb([200, "rumor"])]
    packet = codec("sender", [b"old"], True).encode(messages, 5_000)
    assert (b"sender" in packet, b"rumor" in packet) == (False, False)
    assert len(packet) == len(codec("sender", [b"old"], False).encode(messages, 5_000))
    assert codec("b", [b"new"], True).decode(packet, 5_000) is Rejection.CODE
    receiver = codec("b", [b"new", b"old"], False)
    for at in range(len(packet)):
        assert isinstance(receiver.decode(packet[:at] + bytes([packet[at] ^ 2]) + packet[at + 1 :], 5_000), Rejection)
    assert receiver.decode(packet, 5_000) == Packet("sender", 5_000, [], 1)
    assert receiver.decode(packet, 5_000) is Rejection.REPLAY
