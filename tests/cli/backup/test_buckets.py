"""Backups on S3 servers that differ in checksums and deletes. Each is a loopback fake, asked with dummy keys."""

import base64
import hashlib
import http.server
import os
import threading
from urllib.parse import parse_qsl, unquote, urlsplit

import attrs
import pytest

from dynacache.cli.backup import targets
from dynacache.cli.backup.archive import Archive
from dynacache.cli.backup.targets import open_target

SHA256 = "x-amz-checksum-sha256"
MD5 = "content-md5"
ALGORITHMS = {SHA256: "sha256", MD5: "md5"}
HANG_UP = 0
BACKUP = "20270101T000000000Z-abcdef"


@attrs.define
class Server:
    refusals: dict[str | None, int] = attrs.field(factory=dict)
    """The status for an upload with this checksum header, or with none."""
    busy_count: int = 0
    delete_status: int = 204
    objects: dict[str, bytes] = attrs.field(factory=dict)
    uploads: list[str | None] = attrs.field(factory=list)


class Handler(http.server.BaseHTTPRequestHandler):
    """Has no DeleteObjects, which is a POST."""

    fake: Server

    def do_PUT(self):
        header = next((name for name in ALGORITHMS if name in self.headers), None)
        self.fake.uploads.append(header)
        refusal = self.fake.refusals.get(header)
        if refusal == HANG_UP:
            return
        content = self.rfile.read(int(self.headers["content-length"]))
        if len(self.fake.uploads) <= self.fake.busy_count:
            self.answer(503)
        elif refusal:
            self.answer(refusal, f"<Code>Refused</Code><Message>status {refusal}</Message>")
        elif header and base64.b64decode(self.headers[header]) != hashlib.new(ALGORITHMS[header], content).digest():
            self.answer(400, "<Code>BadDigest</Code><Message></Message>")
        else:
            self.fake.objects[self.key] = content
            self.answer(200)

    def do_GET(self):
        prefix = dict(parse_qsl(urlsplit(self.path).query))["prefix"]
        details = "<LastModified>2027-01-01T00:00:00Z</LastModified><Size>1</Size>"
        rows = [
            f"<Contents><Key>{key}</Key>{details}</Contents>" for key in self.fake.objects if key.startswith(prefix)
        ]
        self.answer(200, f"<ListBucketResult>{''.join(rows)}</ListBucketResult>")

    def do_DELETE(self):
        if self.fake.delete_status == 403:
            self.answer(403, "<Code>AccessDenied</Code><Message>locked</Message>")
            return
        del self.fake.objects[self.key]
        self.answer(self.fake.delete_status)

    @property
    def key(self):
        return unquote(self.path).removeprefix("/bucket/")

    def answer(self, status, text=""):
        self.send_response(status)
        self.send_header("content-length", str(len(text)))
        self.send_header("etag", '"1"')
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


@pytest.fixture
def bucket_on(monkeypatch):
    for name in list(os.environ):
        if name.startswith("AWS_") or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    pause = targets._RETRIES["backoff"]["init_backoff"] / 100
    monkeypatch.setitem(targets._RETRIES, "backoff", {"init_backoff": pause, "max_backoff": pause, "base": 2})
    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as listener:
        threading.Thread(target=listener.serve_forever, args=(0.01,)).start()

        def open_on(server):
            monkeypatch.setattr(Handler, "fake", server, raising=False)
            return open_target("s3://bucket", f"http://127.0.0.1:{listener.server_port}")

        yield open_on
        listener.shutdown()


@pytest.mark.parametrize(
    ("refusals", "first_upload"),
    [
        pytest.param({}, [SHA256], id="plain"),
        pytest.param({None: 400}, [SHA256], id="object lock"),
        pytest.param({MD5: 501}, [SHA256], id="directory bucket"),
        pytest.param({SHA256: 400}, [SHA256, MD5], id="unsupported header"),
        pytest.param({SHA256: 403}, [SHA256, MD5], id="signature mismatch"),
        pytest.param({SHA256: 501}, [SHA256, MD5], id="not implemented"),
        pytest.param({SHA256: 500}, [SHA256, MD5], id="server error"),
        pytest.param({SHA256: HANG_UP}, [SHA256, MD5], id="closes before the body"),
        pytest.param({SHA256: 400, None: 400}, [SHA256, MD5], id="object lock with only MD5"),
        pytest.param({SHA256: 400, MD5: 400}, [SHA256, MD5, None], id="no checksum"),
    ],
)
def test_the_first_upload_finds_the_checksum_for_all(bucket_on, refusals, first_upload):
    server = Server(refusals)
    bucket = bucket_on(server)
    for name in "abc":
        bucket.put("backup", name, name.encode())
    assert server.objects == {"backup/a": b"a", "backup/b": b"b", "backup/c": b"c"}
    assert server.uploads == first_upload + 2 * first_upload[-1:]


@pytest.mark.parametrize("busy_count", range(1, 6))
@pytest.mark.parametrize("refusals", [{None: 400}, {MD5: 400}, {SHA256: 400, None: 400}, {SHA256: 400, MD5: 400}])
def test_a_busy_server_does_not_fail_the_first_upload(bucket_on, refusals, busy_count):
    server = Server(refusals, busy_count)
    bucket_on(server).put("backup", "a", b"a")
    assert server.objects == {"backup/a": b"a"}


def test_a_denied_upload_fails_without_retries_and_gives_each_reason_once(bucket_on):
    server = Server({SHA256: 501, MD5: 403, None: 403})
    with pytest.raises(OSError, match=r"^s3://bucket: Refused: status 501; Refused: status 403$"):
        bucket_on(server).put("backup", "a", b"a")
    assert len(server.uploads) == 3


def test_a_server_that_stays_busy_is_retried_with_one_checksum(bucket_on, monkeypatch):
    monkeypatch.setitem(targets._RETRIES, "max_retries", 2)
    server = Server(busy_count=100)
    with pytest.raises(OSError, match="503"):
        bucket_on(server).put("backup", "a", b"a")
    assert server.uploads == [SHA256, MD5, None, SHA256, SHA256, SHA256]


@pytest.mark.parametrize("status", [204, 404])
def test_objects_are_deleted_singly(bucket_on, status):
    server = Server(delete_status=status, objects={f"{BACKUP}/chunk-0.gz": b"", f"{BACKUP}/manifest.json": b""})
    assert Archive(bucket_on(server)).delete(BACKUP)
    assert server.objects == {}


def test_a_refused_delete_is_reported(bucket_on):
    server = Server(delete_status=403, objects={f"{BACKUP}/manifest.json": b""})
    with pytest.raises(OSError, match="AccessDenied: locked"):
        Archive(bucket_on(server)).delete(BACKUP)
