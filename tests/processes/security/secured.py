"""Real nodes with a secret and certificates, which reach each other through relays that record every byte."""

import contextlib
import os
import socket
import ssl
import threading
from pathlib import Path

import pytest

from dynacache import Client
from dynacache.cli.harness.local_cluster import agreed
from dynacache.common.tls.authority import Authority
from dynacache.common.wire.credentials import format_token, token_id, verifier_of
from dynacache.errors import DynacacheError
from tests.processes.nodes import HOST, Caller, free_ports, until

RELAY_HOST = "127.0.0.2"
SECRET = "the-secret-of-this-cluster"
LINKS = 12


class Relay:
    """Passes TCP and UDP from `RELAY_HOST` to the same port of `HOST`."""

    def __init__(self, port, streams, datagrams):
        self.port, self.streams, self.datagrams, self.sockets = port, streams, datagrams, []
        try:
            listener = self._own(socket.create_server((RELAY_HOST, port)))
        except OSError:
            pytest.skip(f"{RELAY_HOST} is not a local address")
        front = self._own(socket.socket(type=socket.SOCK_DGRAM))
        front.bind((RELAY_HOST, port))
        self._run(self._accept, listener)
        self._run(self._forward, front)

    def close(self):
        for each in self.sockets:
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)
            each.close()

    def _own(self, opened):
        self.sockets.append(opened)
        return opened

    def _run(self, function, *arguments):
        def run():
            with contextlib.suppress(OSError):
                function(*arguments)

        threading.Thread(target=run, daemon=True).start()

    def _accept(self, listener):
        while True:
            front = self._own(listener.accept()[0])
            try:
                back = self._own(socket.create_connection((HOST, self.port)))
            except ConnectionError:
                front.close()
                continue
            for source, target in ((front, back), (back, front)):
                target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self._run(self._copy, source, target)

    def _copy(self, source, target):
        self.streams.append(seen := bytearray())
        try:
            while data := source.recv(65_536):
                seen += data
                target.sendall(data)
        finally:
            target.shutdown(socket.SHUT_WR)

    def _forward(self, front):
        backs = {}
        while (received := front.recvfrom(2048))[0]:
            data, sender = received
            if sender not in backs:
                backs[sender] = self._own(socket.socket(type=socket.SOCK_DGRAM))
                backs[sender].bind((HOST, 0))
                self._run(self._answer, backs[sender], front, sender)
            self.datagrams.append(data)
            backs[sender].sendto(data, (HOST, self.port))

    def _answer(self, back, front, sender):
        while data := back.recv(2048):
            self.datagrams.append(data)
            front.sendto(data, sender)


class Secured:
    """Three nodes. Only the first serves HTTP and the Redis protocol."""

    def __init__(self, nodes):
        self.nodes, self.folder = nodes, Path(nodes.folder)
        self.http_port, self.resp_port, *self.ports = free_ports(5)
        self.addresses = [f"{RELAY_HOST}:{port}" for port in self.ports]
        self.streams, self.datagrams, self.running = [], [], {}
        self.relays = [Relay(port, self.streams, self.datagrams) for port in (self.http_port, *self.ports)]
        self.authority = Authority.create()
        self.ca = str(self.authority.save(self.folder, "ca")[0])
        self.renew()
        self.secret, self.tls = SECRET, self.ca
        (self.folder / "secret").write_text(SECRET)
        (self.folder / "tokens.toml").write_text("")

    def close(self):
        for relay in self.relays:
            relay.close()

    def renew(self, hosts=(RELAY_HOST, HOST), days=30):
        issued = self.authority.issue("node", hosts, days)
        issued.save(self.folder, "node")
        return issued.certificate

    def start(self, *indexes, modes=("require",) * 3):
        """Start nodes, without TLS where the mode is None, and wait until all have their data."""
        for index in indexes:
            files = {"--secret-file": "secret", "--tokens-file": "tokens.toml"}
            options = ["--founders", "3", "--seed", ",".join(self.addresses), "--advertise-host", RELAY_HOST]
            options += ["--name", f"member-{index}", "--set", "observability.key_events=true"]
            options += [] if index else ["--http-port", str(self.http_port), "--resp-port", str(self.resp_port)]
            if modes[index]:
                files |= {"--tls-cert": "node.pem", "--tls-key": "node-key.pem", "--tls-ca": "ca.pem"}
                options += ["--tls-mode", modes[index]]
            options += [word for flag, name in files.items() for word in (flag, str(self.folder / name))]
            self.running[index] = self.nodes.start(self.ports[index], *options)
        for process in self.running.values():
            until(lambda started=process: started.log("node.serving"), 90, "the node serves")
        with self.client(lazy=True, fail_fast=True) as client:
            until(lambda: self._is_settled(client), 90, "the nodes agree and have their data")

    def _is_settled(self, client):
        try:
            reports = [client.status(address=address) for address in self.addresses]
        except DynacacheError:
            return False
        return agreed(reports, 3) and not any(report["warming_partitions"] for report in reports)

    def client(self, token=None, **options):
        return Client(self.addresses, **{"secret": token or self.secret, "tls": self.tls, "timeout": 30, **options})

    def caller(self, credential, context=None, **options):
        """A raw connection to the first node."""
        context = context or ssl.create_default_context(cafile=self.ca)
        opened = context.wrap_socket(socket.create_connection((HOST, self.ports[0]), 30), server_hostname=HOST)
        try:
            return Caller(self.ports[0], credential, opened=opened, **options)
        except BaseException:
            opened.close()
            raise

    def token(self, role, **limits):
        """Create a token, and return it once every node accepts it."""
        token = format_token(os.urandom(32))
        fields = {"name": f"{role}-{id_of(token)}", "role": role, "hash": verifier_of(token).hex(), **limits}
        with self.client() as admin:
            admin.command("token_create", fields)
            for address in self.addresses:
                until(lambda at=address: id_of(token) in str(admin.report("tokens", address=at)), 30, "it has spread")
        return token

    def revoke(self, token):
        with self.client() as admin:
            admin.command("token_revoke", {"token_id": id_of(token)})

    def reloading(self, change, event="credentials.reloaded"):
        """Change a file, and wait until every node has logged the event."""
        before = {process: len(process.log(event)) for process in self.running.values()}
        result = change()
        until(lambda: all(len(each.log(event)) > count for each, count in before.items()), 30, event)
        return result

    @contextlib.contextmanager
    def renewing_links(self):
        """After the block, wait until each node has made both its connections to both peers again."""
        expected = len(self.streams) + 2 * LINKS  # a relay records each direction
        yield
        until(lambda: len(self.streams) >= expected, 60, "the links are renewed")


def id_of(token):
    return token_id(verifier_of(token))
