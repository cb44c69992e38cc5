"""A thousand clients through nginx, in front of three nodes."""

import asyncio
import os
import shutil
import socket
import subprocess
from collections import Counter

import pytest

from dynacache.server.capacity import raise_open_files_limit
from tests.processes.nodes import HOST, PATIENT_NODE, free_ports, until
from tests.server.gateway.exchanges import request
from tests.server.gateway.web import Web

pytestmark = [pytest.mark.slow, pytest.mark.processes]
CLIENTS = 1000
SECRET = "the-secret-of-these-nodes"
PATIENT_QUEUE = "from dynacache.core.admission import shedding; shedding.UNDATED_PATIENCE_MS = 60_000"
"""If other tests take the cores, a burst outlasts the two seconds after which a node refuses writes as busy."""
CONFIG = """
daemon off;
master_process off;
pid nginx.pid;
error_log stderr;
events {{ worker_connections 4096; multi_accept on; }}
http {{
    access_log off;
    {temporary_paths}
    upstream dynacache {{ {servers} keepalive 1000; keepalive_timeout 5s; }}
    server {{
        listen {host}:{port} backlog=2048;
        location / {{ proxy_pass http://dynacache; proxy_http_version 1.1; proxy_set_header Connection ""; }}
    }}
}}
"""


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


async def burst(port, before_sending=lambda: None):
    """Connect all clients, let each send a POST at once, which nginx never repeats, and count the statuses."""
    streams = [await asyncio.open_connection(HOST, port) for _ in range(CLIENTS)]
    before_sending()
    for number, (_, writer) in enumerate(streams):
        document = {"key": f"key:{number}", "value": number, "timeout": 60}
        writer.write(request("POST /cache", document, f"authorization: Bearer {SECRET}", "connection: close"))
    statuses = Counter()
    for reader, writer in streams:
        statuses[(await reader.read())[9:12]] += 1
        writer.close()
        await writer.wait_closed()
    return statuses


def test_no_request_fails_in_a_burst_or_while_a_node_stops(nodes, missing, tmp_path, monkeypatch):
    nginx = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin")
    nginx = nginx or missing("nginx", "nginx is not installed (Debian: apt-get install nginx)")
    raise_open_files_limit()
    (tmp_path / "sitecustomize.py").write_text(PATIENT_QUEUE)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    processes = nodes.found(free_ports(3), "--http-port", "0", "--set", f"http.secret={SECRET}", *PATIENT_NODE)
    webs = [Web.of(each) for each in processes]
    (port,) = free_ports(1)
    servers = " ".join(f"server {HOST}:{web.port};" for web in webs)
    paths = " ".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (tmp_path / "nginx.conf").write_text(CONFIG.format(host=HOST, port=port, servers=servers, temporary_paths=paths))

    def stop():
        processes[0].terminate()
        until(lambda: not is_listening(webs[0].port), 60, "the stop has begun")

    with subprocess.Popen([nginx, "-p", tmp_path, "-c", "nginx.conf", "-e", "stderr"]) as proxy:
        try:
            until(lambda: is_listening(port), 60, "nginx listens")
            assert asyncio.run(burst(port)) == {b"200": CLIENTS}
            # After a quiet second, the node would close nginx's idle connections just as the burst reaches them.
            with socket.create_connection((HOST, webs[0].port)) as unfinished:
                unfinished.sendall(request("POST /cache", {"key": "late"}, f"authorization: Bearer {SECRET}")[:-1])
                assert asyncio.run(burst(port, stop)) == {b"200": CLIENTS}
        finally:
            proxy.kill()
    assert processes[0].exit_code() == 0
