"""S3 settings and durable files. Every S3 request goes to a loopback server of the test, with dummy keys."""

import errno
import http.server
import os
import ssl
import threading
from types import SimpleNamespace

import pytest

from dynacache.cli.backup import targets
from dynacache.cli.backup.targets import Folder, open_target
from dynacache.common.tls.authority import Authority
from dynacache.errors import InvalidOption
from dynacache.server import syncing

KEYS = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
PAIRS = [
    ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"),
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
]


@pytest.fixture
def environment(monkeypatch):
    for name in list(os.environ):
        if name.startswith("AWS_") or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)

    def set_all(variables):
        for name, value in variables.items():
            monkeypatch.setenv(name, value)

    return set_all


@pytest.fixture
def stores(environment, monkeypatch):
    """Replaces obstore's store, so that nothing can reach the network. Lists the options of each one constructed."""
    constructed = []
    monkeypatch.setattr("obstore.store.S3Store", lambda _, **options: constructed.append(options))
    return constructed


@pytest.fixture
def serve(environment):
    environment(KEYS)
    servers = []

    def start(busy_count=0, tls=None):
        requests = []

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_PUT(self):
                requests.append(self.rfile.read(int(self.headers["content-length"])))
                self.send_response(503 if len(requests) <= busy_count else 200)
                self.send_header("content-length", "0")
                self.send_header("etag", '"1"')
                self.end_headers()

            def log_message(self, *_):
                pass

        servers.append(http.server.HTTPServer(("127.0.0.1", 0), Handler))
        if tls:
            servers[-1].socket = tls.wrap_socket(servers[-1].socket, server_side=True)
        threading.Thread(target=servers[-1].serve_forever, args=(0.01,)).start()
        return f"{'https' if tls else 'http'}://127.0.0.1:{servers[-1].server_port}", requests

    yield start
    for server in servers:
        server.shutdown()
        server.server_close()


@pytest.mark.parametrize("variable", ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"])
def test_the_endpoint_flag_wins_over_the_environment(serve, environment, variable):
    (flag, at_flag), (other, at_other) = serve(), serve()
    environment({variable: other})
    open_target("s3://bucket", flag).put("backup", "file", b"flag")
    open_target("s3://bucket").put("backup", "file", b"variable")
    assert (at_flag, at_other) == ([b"flag"], [b"variable"])


def test_a_private_authority_is_trusted_or_named_without_retries(serve, environment, tmp_path):
    authority = Authority.create()
    bundle, _ = authority.save(tmp_path, "ca")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*authority.issue("s3", ["127.0.0.1"], 1).save(tmp_path, "s3"))
    connections = set()
    tls.sni_callback = lambda stream, *_: connections.add(stream.getpeername())
    endpoint, requests = serve(tls=tls)
    with pytest.raises(OSError, match=r"certificate .* \(UnknownIssuer\).* AWS_CA_BUNDLE"):
        open_target("s3://bucket", endpoint).put("backup", "file", b"refused")
    assert len(connections) == 1

    bundle.write_text(f"# Société\n{bundle.read_text()}", "utf-16", newline="\r\n")
    environment({"AWS_CA_BUNDLE": str(bundle)})
    open_target("s3://bucket", endpoint).put("backup", "file", b"trusted")
    assert requests == [b"trusted"]

    bundle.write_text("nothing")
    with pytest.raises(InvalidOption, match="AWS_CA_BUNDLE: expected certificates"):
        open_target("s3://bucket", endpoint)


def test_variables_lose_their_final_newline(serve, environment):
    endpoint, requests = serve()
    environment(dict.fromkeys([*KEYS, "AWS_SESSION_TOKEN", "AWS_REGION"], "test\n"))
    open_target("s3://bucket", endpoint).put("backup", "file", b"x")
    assert requests == [b"x"]


def test_empty_variables_are_unset_before_obstore_reads_them(stores, environment):
    empty = {"AWS_ENDPOINT_URL_S3": "", "AWS_REGION": "", "AWS_SESSION_TOKEN": "\n"}
    environment(KEYS | empty | {"AWS_ENDPOINT_URL": "http://127.0.0.1:1/"})
    open_target("s3://bucket")
    assert stores[0]["endpoint"] == "http://127.0.0.1:1"
    assert not empty.keys() & os.environ.keys()


def test_only_the_minute_ends_retries(serve, monkeypatch):
    retries = targets._RETRIES
    assert retries["max_retries"] * retries["backoff"]["init_backoff"] > retries["retry_timeout"]
    assert retries["retry_timeout"].total_seconds() == 60
    pause = retries["backoff"]["init_backoff"] / 100
    monkeypatch.setitem(retries, "backoff", {"init_backoff": pause, "max_backoff": pause, "base": 2})
    endpoint, requests = serve(busy_count=30)
    open_target("s3://bucket", endpoint).put("backup", "file", b"x")
    assert len(requests) == 31


@pytest.mark.parametrize("endpoint", [None, "http://127.0.0.1:1"])
@pytest.mark.parametrize("blank", [False, True])
@pytest.mark.parametrize(("given", "missing"), [*PAIRS, *(pair[::-1] for pair in PAIRS)])
def test_incomplete_credentials_are_refused_before_a_store_exists(stores, environment, given, missing, blank, endpoint):
    environment({given: "value"} | ({missing: ""} if blank else {}))
    with pytest.raises(InvalidOption, match=f"{given} is set, but {missing} is not"):
        open_target("s3://bucket", endpoint)
    assert stores == []


@pytest.mark.parametrize("names", [*PAIRS, ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",), (*KEYS, "AWS_ROLE_ARN")])
def test_complete_credentials_are_accepted(stores, environment, names):
    environment(dict.fromkeys(names, "value"))
    open_target("s3://bucket", "http://127.0.0.1:1")
    assert len(stores) == 1


def test_the_role_of_the_instance_is_only_for_amazon(stores):
    with pytest.raises(InvalidOption, match="no credentials"):
        open_target("s3://bucket", "http://127.0.0.1:1")
    assert stores == []
    open_target("s3://bucket")
    assert len(stores) == 1


@pytest.mark.parametrize("refusal", [0, errno.ENOTSUP, errno.EIO])
def test_macos_flushes_the_drive_for_the_file_and_each_new_directory(monkeypatch, tmp_path, refusal):
    full, plain = set(), set()

    def control(descriptor, command):
        assert command == 51
        if refusal:
            raise OSError(refusal, "refused")
        full.add(os.fstat(descriptor).st_ino)

    monkeypatch.setattr(syncing, "fcntl", SimpleNamespace(fcntl=control, F_FULLFSYNC=51))
    monkeypatch.setattr(os, "fsync", lambda descriptor: plain.add(os.fstat(descriptor).st_ino))
    folder = Folder(tmp_path / "new" / "target")
    if refusal == errno.EIO:
        with pytest.raises(OSError, match="refused"):
            folder.put("backup", "file", b"x")
        return
    folder.put("backup", "file", b"x")
    everything = {each.stat().st_ino for each in (tmp_path, *tmp_path.rglob("*"))}
    assert (full, plain) == ((set(), everything) if refusal else (everything, set()))
