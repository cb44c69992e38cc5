"""Real nodes with HTTP on, and a small HTTP client that sends paths exactly as given."""

import http.client
import json
from collections.abc import Mapping
from contextlib import closing
from email.message import Message
from typing import Any

import attrs
from prometheus_client.parser import text_string_to_metric_families

from tests.processes.nodes import HOST, Process, until


@attrs.frozen
class Reply:
    status: int
    headers: Message
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)


@attrs.frozen
class Web:
    """The HTTP port of one node."""

    port: int
    headers: Mapping[str, str] = attrs.field(factory=dict)

    @classmethod
    def of(cls, process: Process, **headers: str) -> "Web":
        """Find the port of a node that was started with ``--http-port``."""
        lines = until(lambda: process.log("http.listening"), 60, "the HTTP port is open")
        return cls(int(lines[0]["url"].rstrip("/").rpartition(":")[2]), headers)

    @property
    def url(self) -> str:
        return f"http://{HOST}:{self.port}"

    def __call__(self, method: str, path: str, body: Any = None, headers: Mapping[str, str] | None = None) -> Reply:
        """Send one request. A body other than bytes is sent as JSON."""
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        with closing(http.client.HTTPConnection(HOST, self.port, timeout=30)) as connection:
            connection.request(method, path, data, {**self.headers, **(headers or {})})
            response = connection.getresponse()
            return Reply(response.status, response.headers, response.read())


def families(process):
    return list(text_string_to_metric_families(Web.of(process)("GET", "/metrics").body.decode()))


def metric(process, name, **labels):
    """Add up the samples that have these labels."""
    samples = [sample for family in families(process) for sample in family.samples]
    found = [each for each in samples if each.name == f"dynacache_{name}" and labels.items() <= each.labels.items()]
    assert found, name
    return sum(each.value for each in found)
