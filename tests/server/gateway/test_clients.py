"""Common HTTP clients and a proxy keep one connection for many requests, with and without TLS."""

import json
import os
import re
import shutil
import ssl
import subprocess

import attrs
import httpx
import pytest

from tests.common.tls.certificates import authority
from tests.processes.nodes import HOST, free_ports, nodes_in, until
from tests.server.gateway.web import Web

pytestmark = [pytest.mark.slow, pytest.mark.processes, pytest.mark.xdist_group("http-clients")]
SECRET = "the-secret-of-this-node"
HEADERS = {"authorization": f"Bearer {SECRET}", "content-type": "text/plain"}
VALUES = ["small", "large" * 300_000, "small again"]

NODE = """
const [url, headers] = [process.argv[1], JSON.parse(process.argv[2])];
const idle = () => new Promise((resolve) => setTimeout(resolve, 20)); // the pool takes its connection back
(async () => {
  for (const body of ["small", "large".repeat(300000), "small again"]) {
    await (await fetch(url, { method: "PUT", headers, body })).text();
    await idle();
    console.log(JSON.stringify(await (await fetch(url, { headers })).json()));
    await idle();
  }
})();
"""
GO = """package main

import ("io"; "net/http"; "os"; "strings")

func send(method string, body io.Reader, out io.Writer) {
	request, _ := http.NewRequest(method, os.Args[1], body)
	request.Header.Set("Authorization", os.Args[2])
	request.Header.Set("Content-Type", "text/plain")
	response, err := http.DefaultClient.Do(request)
	if err != nil { panic(err) }
	io.Copy(out, response.Body)
	response.Body.Close()
}

func main() {
	for _, value := range []string{"small", strings.Repeat("large", 300000), "small again"} {
		send("PUT", io.MultiReader(strings.NewReader(value)), io.Discard) // of unknown length, so in chunks
		send("GET", nil, os.Stdout)
	}
}
"""
HAPROXY = """
defaults
    mode http
    timeout connect 30s
    timeout client 30s
    timeout server 30s
listen cache
    bind {host}:{port}
    server node {host}:{target} {tls}
"""


@attrs.frozen
class Target:
    port: int
    ca: object
    scheme: str

    @property
    def url(self):
        return f"{self.scheme}://{HOST}:{self.port}/cache/k"

    def client(self):
        verify = ssl.create_default_context(cafile=self.ca)
        return httpx.Client(headers=HEADERS, verify=verify, trust_env=False, timeout=60)

    def accepted(self):
        with self.client() as client:
            text = client.get(self.url.replace("/cache/k", "/metrics")).text
        return float(re.search(r'connections_accepted_total{protocol="http"} (\S+)', text)[1])

    def run(self, *command):
        environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        environment |= dict.fromkeys(("NODE_EXTRA_CA_CERTS", "SSL_CERT_FILE", "CURL_CA_BUNDLE"), str(self.ca))
        output = subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=True).stdout
        return [document["value"] for document in map(json.loads, output.splitlines()) if "value" in document]


@pytest.fixture(scope="module", params=["http", "https"])
def running(request, tmp_path_factory):
    folder, issuer = tmp_path_factory.mktemp("clients"), authority("ca", 30)
    ca, (cert, key) = issuer.save(folder, "ca")[0], issuer.issue("node", [HOST], 30).save(folder, "node")
    tls = ("--tls-cert", str(cert), "--tls-key", str(key), "--tls-ca", str(ca)) if request.param == "https" else ()
    with nodes_in(folder) as nodes:
        process = nodes.start(0, "--founders", "1", "--http-port", "0", "--secret", SECRET, *tls)
        until(lambda: process.log("node.serving"), 60, "the node serves")
        yield Target(Web.of(process).port, ca, request.param)
        assert (process.log("http.failed"), process.log("connection.refused")) == ([], [])


@pytest.fixture
def target(running):
    before = running.accepted()
    yield running
    assert running.accepted() - before == 2  # the test's, and the one that asks


@pytest.fixture(scope="module")
def program(missing):
    def find(name, package):
        path = shutil.which(name) or shutil.which(name, path="/usr/local/go/bin:/usr/sbin")
        return path or missing(name, f"{name} is not installed (Debian: apt-get install {package})")

    return find


@pytest.fixture(scope="module")
def go_client(program, tmp_path_factory):
    folder = tmp_path_factory.mktemp("go")
    (folder / "main.go").write_text(GO)
    environment = {**os.environ, "CGO_ENABLED": "0", "GOTOOLCHAIN": "local"}
    subprocess.run([program("go", "golang-go"), "build", "main.go"], cwd=folder, env=environment, check=True)
    return folder / "main"


def with_httpx(target, url):
    with target.client() as client:
        return [
            client.put(url, content=value).raise_for_status() and client.get(url).json()["value"] for value in VALUES
        ]


def test_httpx(target):
    assert with_httpx(target, target.url) == VALUES


def test_curl(program, target, tmp_path):
    """With ``--http2``, curl asks to upgrade. It sends ``Expect`` for the large value."""
    common = ["--silent", "--http2", target.url, *(f"-H{name}: {value}" for name, value in HEADERS.items())]
    words = []
    for number, value in enumerate(VALUES):
        (path := tmp_path / str(number)).write_text(value)
        words += ["--next", *common, "--upload-file", path, "--next", *common]
    assert target.run(program("curl", "curl"), "--disable", *words[1:]) == VALUES


def test_node(program, target):
    assert target.run(program("node", "nodejs"), "-e", NODE, target.url, json.dumps(HEADERS)) == VALUES


@pytest.mark.timeout(600)
def test_go(go_client, target):
    assert target.run(go_client, target.url, HEADERS["authorization"]) == VALUES


def test_haproxy(program, target, tmp_path):
    (port,), tls = free_ports(1), f"ssl ca-file {target.ca}" if target.scheme == "https" else ""
    (config := tmp_path / "haproxy.cfg").write_text(HAPROXY.format(host=HOST, port=port, target=target.port, tls=tls))

    def through_it():
        try:
            return with_httpx(target, f"http://{HOST}:{port}/cache/k")
        except httpx.ConnectError:
            return None

    with subprocess.Popen([program("haproxy", "haproxy"), "-db", "-f", config]) as proxy:
        try:
            assert until(through_it, 60, "HAProxy listens") == VALUES
        finally:
            proxy.kill()
