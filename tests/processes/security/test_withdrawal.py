"""Access ends when the operator says so: on every protocol of a real node, or else an alert says why not."""

import contextlib
import http.client
import json
import os
import pty
import sys
import threading

import attrs
import pytest

from dynacache import Client
from dynacache.cli import main
from dynacache.common.tls.contexts import client_context
from dynacache.common.wire import messages as m
from dynacache.common.wire.credentials import format_token, verifier_of
from dynacache.errors import AuthenticationFailed
from tests.common.tls.certificates import authority, pem
from tests.processes.nodes import HOST, Caller, free_ports, nodes_in, until
from tests.processes.security.secured import id_of
from tests.server.gateway.resp.link import OK, Link, error_of

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("withdrawal")]

SECRET = "the-secret-of-this-node"
COMMENT = "# Ansible managed"


@attrs.define
class Single:
    """One node with all three protocols, whose secret is in a file."""

    nodes: object
    secret: str = SECRET
    tls: object = None
    process: object = None
    ports: list = attrs.field(factory=lambda: free_ports(3))

    def start(self, *options, serves=True):
        port, http_port, resp_port = self.ports
        flags = ["--founders", "1", "--secret-file", str(self.nodes.folder / "secret")]
        flags += ["--http-port", str(http_port), "--resp-port", str(resp_port)]
        self.process = self.nodes.start(port, *flags, *options)
        until(lambda: not serves or self.process.log("node.serving"), 60, "the node serves")

    def write(self, name, text, event="credentials.reloaded"):
        before = len(self.process.log(event)) if self.process else 0
        (self.nodes.folder / name).write_text(text)
        until(lambda: not self.process or len(self.process.log(event)) > before, 30, event)

    def client(self):
        return Client(f"{HOST}:{self.ports[0]}", secret=self.secret, tls=self.tls, timeout=30)

    def alerts(self, *names):
        """Wait until exactly these are raised, and return their summaries."""
        with self.client() as cache:
            until(lambda: {each["name"] for each in cache.report("alerts")["alerts"]} == set(names), 30, str(names))
            return " ".join(each["summary"] for each in cache.report("alerts")["alerts"])

    def token(self, **limits):
        token = format_token(os.urandom(32))
        with self.client() as cache:
            fields = {"name": id_of(token), "role": "write", "hash": verifier_of(token).hex(), **limits}
            cache.command("token_create", fields)
        return token

    def redis(self, password):
        link = Link(self.ports[2], tls=self.tls)
        assert link("HELLO", 3, "AUTH", "default", password)[0] == "%"
        return link

    def web(self):
        if self.tls:
            return contextlib.closing(http.client.HTTPSConnection(HOST, self.ports[1], timeout=30, context=self.tls))
        return contextlib.closing(http.client.HTTPConnection(HOST, self.ports[1], timeout=30))

    @contextlib.contextmanager
    def stream(self, credential):
        with self.web() as web:
            web.request("GET", "/api/v1/listen?channel=news", headers={"authorization": f"Bearer {credential}"})
            with web.getresponse() as response:
                assert response.readline() == b": listening\n"
                yield response


@pytest.fixture
def unstarted(tmp_path):
    with nodes_in(tmp_path) as nodes:
        node = Single(nodes)
        node.write("secret", SECRET)
        yield node


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with nodes_in(tmp_path_factory.mktemp("withdrawal")) as nodes:
        node = Single(nodes)
        node.write("secret", SECRET)
        node.write("tokens.toml", "")
        node.start("--tokens-file", str(nodes.folder / "tokens.toml"))
        yield node
        assert (node.process.said(), node.process.log("http.failed")) == ("", [])


def rest_of(read):
    """Everything that arrives until the node closes the connection."""
    found = []
    with contextlib.suppress(EOFError, ConnectionError):
        while True:
            found.append(read())
    return str(found)


def test_nothing_reaches_a_token_after_its_revocation(node):
    token = node.token()
    with contextlib.ExitStack() as stack:
        admin, stream = stack.enter_context(node.client()), stack.enter_context(node.stream(token))
        subscriber, blocked, queued = (stack.enter_context(node.redis(token)) for _ in range(3))
        native = stack.enter_context(Caller(node.ports[0], token))
        assert subscriber("SUBSCRIBE news")[0] == ">"
        assert queued.pipeline(["MULTI", "SET late 1"])[0] == OK
        blocked.send("BLPOP jobs 0")
        assert native.ask(m.LISTEN, 1, 7, b"", [b"news"], [])[0] == m.SUBSCRIBED
        assert native.ask(m.PING, 2)[0] == m.PONG
        native.send([m.EVENTS, 3, 7, 0, 10_000], [m.PING, 4])
        assert native.reply()[1] == 4
        pusher = stack.enter_context(node.redis(SECRET))

        admin.command("token_revoke", {"token_id": id_of(token)})
        admin.publish("news", b"confidential")
        assert pusher("RPUSH jobs confidential") == 1
        with contextlib.suppress(ConnectionError):
            queued.send("EXEC")
        for received in (*map(rest_of, (subscriber.read, blocked.read, native.receive)), stream.read().decode()):
            assert ("revoked" in received, "confidential" in received) == (True, False), received
        rest_of(queued.read)
        assert pusher.pipeline(["LLEN jobs", "EXISTS late"]) == [1, 0]


def test_a_second_auth_keeps_only_what_the_new_credential_covers(node):
    wide, narrow = node.token(), node.token(prefixes=["public:"])
    for subscribe, login in (("SUBSCRIBE pay", f"AUTH {narrow}"), ("PSUBSCRIBE p*", f"HELLO 3 AUTH x {narrow}")):
        with node.redis(wide) as link:
            assert link(subscribe)[0] == ">"
            assert error_of(link(login)).startswith("NOPERM")
            assert rest_of(link.read) == "[]"
    with node.redis(wide) as link, node.client() as admin:
        assert link("SUBSCRIBE public:news")[0] == ">"
        assert link.pipeline(["WATCH pay", f"AUTH {narrow}", "MULTI"]) == [OK] * 3
        assert error_of(link.pipeline(["GET public:a", "EXEC"])[1]).startswith("NOPERM")
        admin.command("token_revoke", {"token_id": id_of(wide)})
        admin.publish("public:news", b"hello")
        assert link.read() == (">", [b"message", b"public:news", b"hello"])


def test_a_token_file_that_cannot_be_reloaded_raises_an_alert(node):
    node.write("tokens.toml", "[[token]\n", "credentials.rejected")
    assert "cannot reload its tokens" in node.alerts("CredentialsRejected")
    node.write("tokens.toml", "")
    node.alerts()


@pytest.mark.parametrize(
    "words",
    [
        *(["scan"], ["explain", "KEY"], ["get", "KEY"], ["fetch", "KEY"], ["get-many", "KEY"], ["misses"]),
        *(["hash", "get-all", "h"], ["set-of", "members", "s"], ["sorted-set", "range", "z"], ["tokens", "list"]),
        *(["list", "range", "l"], ["range", "KEY", "0", "50"], ["get", "KEY", "--output", "json"], ["KEY"]),
    ],
    ids=" ".join,
)
def test_stored_text_does_not_control_the_terminal(words, node, monkeypatch, capsys):
    text = "x\x1b]0;title\x07\x9b2J\u202e\ry"
    with node.client() as cache:
        cache.get(f"{text}:missing")
        cache.set(text, text, tags=[text])
        cache.hash("h").set(text, text)
        cache.set_of("s").add(text)
        cache.sorted_set("z").add(text, 1)
    with node.redis(SECRET) as link:
        link("RPUSH", "l", text)
    node.token(prefixes=[text])
    monkeypatch.setenv("DYNACACHE_SERVER", f"{HOST}:{node.ports[0]}")
    monkeypatch.setenv("DYNACACHE_SECRET", SECRET)
    ours, theirs = pty.openpty()
    shown = bytearray()

    def watch():
        with contextlib.suppress(OSError), open(ours, "rb", 0) as screen:
            while data := screen.read(65_536):
                shown.extend(data)

    (watcher := threading.Thread(target=watch)).start()
    with open(theirs, "w", encoding="utf-8") as terminal, monkeypatch.context() as patch:
        patch.setenv("COLUMNS", "300")
        patch.setattr(sys, "stdout", terminal)
        patch.setattr(sys, "stderr", terminal)
        main([text if word == "KEY" else word for word in words])
    watcher.join()
    assert b"]0;title" in shown
    assert [each for each in ("\x1b]", "\x07", "\x9b", "\u202e", "\ry") if each.encode() in shown] == []
    assert (main(["get", text]), capsys.readouterr().out) == (0, text + "\n")


@pytest.mark.slow
def test_a_comment_founds_no_cluster_and_an_existing_one_is_rotated_off_it(unstarted):
    node, data = unstarted, ("--data-dir", str(unstarted.nodes.folder / "data"))
    node.write("secret", f"{COMMENT}\n{SECRET}\n")
    node.start(*data, serves=False)
    assert node.process.exit_code() == 2
    assert "the cluster secret is a comment" in node.process.said()
    for text in (SECRET, f"{COMMENT}\n{SECRET}\n"):
        node.process.terminate()
        node.process.exit_code()
        (node.nodes.folder / "secret").write_text(text)
        node.start(*data)
    node.secret = COMMENT
    assert "accept NEW" in node.alerts("GuessableSecret")
    assert "Ansible" not in node.process.log_path.read_text()
    node.write("secret", SECRET, "credentials.rejected")
    node.alerts("GuessableSecret", "CredentialsRejected")

    node.write("secret", f"{COMMENT}\naccept {SECRET}\n")
    node.secret = SECRET
    with node.stream(COMMENT) as old, node.stream(SECRET) as new, node.web() as slow, node.client() as admin:
        slow.putrequest("PUT", "/cache/late")
        for header in (("authorization", f"Bearer {COMMENT}"), ("content-length", "1")):
            slow.putheader(*header)
        slow.endheaders()
        node.write("secret", f"{SECRET}\naccept {COMMENT}\n")
        node.alerts("GuessableSecret")
        node.write("secret", f"{SECRET}\n{COMMENT}\n")
        slow.send(b"1")
        assert (slow.getresponse().status, admin.get("late")) == (401, None)
        admin.publish("news", "confidential")
        last = old.read()
        assert (b"no longer accepted" in last, b"confidential" in last) == (True, False)
        until(lambda: admin.publish("news", "confidential") == 1, 30, "one stream is left")
        assert any(b"confidential" in line for line in new)
    node.alerts()


@pytest.mark.slow
def test_an_expiring_authority_raises_an_alert_and_its_replacement_ends_its_connections(unstarted):
    node, folder = unstarted, unstarted.nodes.folder
    old, new = authority("old", 1), authority("new", 400)
    ca = old.save(folder, "ca")[0]
    ca.write_bytes(pem(old, new))
    cert, key = old.issue("node", [HOST], 365).save(folder, "node")
    outdated = client_context(ca, *old.issue("app", [], 365).save(folder, "old-app"))
    node.tls = outdated
    node.start("--tls-cert", str(cert), "--tls-key", str(key), "--tls-ca", str(ca))
    assert "expires in 24.0 h" in node.alerts("CertificateExpiring")
    with node.redis(SECRET) as link, node.stream(SECRET) as stream, node.web() as web:
        headers = {"authorization": f"Bearer {SECRET}"}
        web.request("GET", "/metrics", headers=headers)
        lines = web.getresponse().read().decode().splitlines()
        (expiry,) = [line.split()[1] for line in lines if line.startswith("dynacache_certificate_expiry")]
        assert float(expiry) == old.certificate.not_valid_after_utc.timestamp()
        new.issue("node", [HOST], 365).save(folder, "node")
        node.alerts()
        assert link("PING") == ("+", "PONG")
        node.write("ca.pem", pem(new).decode())
        web.request("GET", "/metrics", headers=headers)
        for received in (json.load(web.getresponse())["detail"], rest_of(link.read), stream.read().decode()):
            assert "an authority was removed" in received
    with pytest.raises(AuthenticationFailed):
        node.client()
    node.tls = client_context(ca, *new.issue("app", [], 365).save(folder, "app"))
    with node.stream(SECRET):
        node.alerts()
